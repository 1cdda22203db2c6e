package mimic

import (
	"crypto/sha256"
	"encoding/binary"
	"math"
	"time"

	"github.com/onelease/onelease/i2p"
)

// Lead is how long before its nominal request a Slot's tunnel may be built. The lease then ends up
// to 31 s after the tunnel's ten minutes. Hops keep a tunnel for 60 s more (i2pd) or 90 s (Java).
const Lead = 30 * time.Second

const (
	leaseLifetime = 10 * time.Minute

	// The network conditions that a Schedule pretends to face. They are fitted to the model of i2pd
	// in package test/observer.
	renewalSuccess = 0.19 // of the one attempt to renew a tunnel through the same hops
	buildSuccess   = 0.15 // of each attempt to replace a missing tunnel
	buildTime      = 1850 * time.Millisecond
	// offGrid is the probability that a lease ends a second after its tick, because i2pd reads the
	// clock again for each tunnel.
	offGrid = 0.03
	// maxAttempts bounds a gap to two minutes: every maxAttempts-th replacement succeeds.
	maxAttempts = 8
)

// A Schedule decides when the leases of a Destination are listed and when they end. It follows
// i2pd's rules, but with pseudorandom build results, and knows nothing of routers.
//
// A LeaseSet of n leases has n lanes, and each lane is a sequence of Slots. The results are a keyed
// hash of the lane and the time, so the seed and a lane's last Slot determine the next one.
type Schedule struct {
	seed   [32]byte
	rhythm Rhythm
}

// A Slot is the place of one lease in a Schedule.
type Slot struct {
	Lane int
	// ListAt is when the lease enters the LeaseSet. It is zero for an unscheduled Slot, whose lease
	// is listed as soon as its tunnel exists.
	ListAt time.Time
	End    time.Time
}

// OrderAt returns the earliest time at which the Slot's tunnel may be built.
func (s Slot) OrderAt() time.Time { return s.End.Add(-leaseLifetime - Lead) }

// NewSchedule returns the Schedule of a secret seed.
func NewSchedule(seed [32]byte) *Schedule {
	s := &Schedule{seed: seed}
	s.rhythm = NewRhythm(s.RhythmNumber())
	return s
}

func (s *Schedule) hash(purpose string, input []byte) uint64 {
	sum := sha256.Sum256(append(append(s.seed[:], purpose...), input...))
	return binary.BigEndian.Uint64(sum[:])
}

// roll returns a number in [0, 1).
func (s *Schedule) roll(purpose string, lane int, t time.Time) float64 {
	return float64(s.hash(purpose, binary.BigEndian.AppendUint64([]byte{byte(lane)}, uint64(t.Unix())))>>11) / (1 << 53)
}

// RhythmNumber returns the argument of NewRhythm for the Schedule's ticks. It is not 0, and does not
// reveal the seed.
func (s *Schedule) RhythmNumber() uint64 { return s.hash("rhythm", nil) | 1<<63 }

// TieKey returns a secret for List.
func (s *Schedule) TieKey() uint64 { return s.hash("ties", nil) }

// GatewayLane returns the one lane, among the given number, whose leases may have peer as their
// gateway.
func (s *Schedule) GatewayLane(peer i2p.Hash, lanes int) int {
	return int(s.hash("gateway", peer[:]) % uint64(lanes))
}

// PretendedMachines decides what the failure of a Slot's tunnel looks like: the loss of one machine among that many,
// or, for 0, only that failure.
func (s *Schedule) PretendedMachines(failed Slot) int {
	// With these odds, two leases vanish about as often as at the loss of one of three machines.
	choices := [...]int{0, 0, 2, 3, 3, 3, 3, 3}
	return choices[int(s.roll("machines", failed.Lane, failed.End)*float64(len(choices)))]
}

// Slot returns the scheduled Slot of a lane that ends at the given time.
func (s *Schedule) Slot(lane int, end time.Time) Slot {
	normal := math.Sqrt2 * math.Erfinv(0.998*s.roll("build time", lane, end)*2-0.998)
	took := time.Duration(float64(buildTime) * math.Exp(normal/4))
	lag := time.Duration(s.roll("lag", 0, end) * float64(time.Second) / 2)
	return Slot{Lane: lane, ListAt: end.Add(lag + took - leaseLifetime).Truncate(time.Millisecond), End: end}
}

func (s *Schedule) requestedAt(lane int, tick time.Time) Slot {
	if s.roll("grid", lane, tick) < offGrid {
		tick = tick.Add(time.Second)
	}
	return s.Slot(lane, tick.Round(0).Add(leaseLifetime))
}

// Renewal returns the Slot that would replace a lane's lease shortly before it ends, and whether
// that renewal succeeds.
func (s *Schedule) Renewal(lane int, end time.Time) (_ Slot, succeeds bool) {
	tick := s.rhythm.Renewal(end.Add(-leaseLifetime))
	return s.requestedAt(lane, tick), s.roll("renewal", lane, tick) < renewalSuccess
}

// Replacement returns the first Slot of a lane that is vacant from the given time. The result does
// not depend on how long the lane has been vacant already.
func (s *Schedule) Replacement(lane int, vacant time.Time) Slot {
	phase := int64(s.hash("attempts", []byte{byte(lane)}) % maxAttempts)
	for t := s.rhythm.Replacement(vacant); ; t = t.Add(tick) {
		if s.roll("replacement", lane, t) < buildSuccess || t.Unix()/int64(tick/time.Second)%maxAttempts == phase {
			return s.requestedAt(lane, t)
		}
	}
}

// Unscheduled returns a Slot for a lease that is needed now. It ends as if it had been requested at
// the last tick.
func (s *Schedule) Unscheduled(lane int, now time.Time) Slot {
	return Slot{Lane: lane, End: s.rhythm.Replaced(now).Round(0).Add(leaseLifetime)}
}
