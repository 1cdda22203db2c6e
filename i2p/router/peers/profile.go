package peers

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/atomicfile"
)

// These durations control how long failures count against a peer. They match i2pd where it has an
// equivalent.
const (
	unreachablePenalty = 8 * time.Minute
	declinedPenalty    = 330 * time.Second
	silentPenalty      = 3 * time.Minute
	profileLifetime    = 36 * time.Hour
	sweepInterval      = 10 * time.Minute
	// Counts are halved every halfLife, and whenever they exceed maxCount.
	halfLife = 2 * time.Hour
	maxCount = 20
)

// A profile holds our own measurements of a peer. The peer's claims are ignored, since it could
// lie.
type profile struct {
	// Accepted and Refused are decaying counts of tunnel builds; a build without a reply counts as
	// a partial refusal by each of its hops.
	Accepted, Refused float64
	// Latency is the mean build time per hop of tunnels through the peer.
	Latency     time.Duration
	Declined    time.Time `json:",omitzero"`
	Silent      time.Time `json:",omitzero"`
	Unreachable time.Time `json:",omitzero"`
	Updated     time.Time
}

// within reports whether t lies within the duration d before now. It returns false for a future
// time, which a clock that was ahead may have saved.
func within(t time.Time, d time.Duration, now time.Time) bool {
	return !t.IsZero() && !t.After(now) && now.Sub(t) <= d
}

// counts returns Accepted and Refused, decayed until now. It returns zeros for a nil profile.
func (p *profile) counts(now time.Time) (accepted, refused float64) {
	if p == nil {
		return 0, 0
	}
	weight := math.Exp2(-float64(max(now.Sub(p.Updated), 0)) / float64(halfLife))
	return p.Accepted * weight, p.Refused * weight
}

func (p *profile) decay(now time.Time) {
	p.Accepted, p.Refused = p.counts(now)
	if p.Accepted+p.Refused > maxCount {
		p.Accepted /= 2
		p.Refused /= 2
	}
	p.Updated = now
}

func (p *profile) forgotten(now time.Time) bool { return now.Sub(p.Updated) >= profileLifetime }

// usable reports whether the peer is free of penalties.
func (p *profile) usable(now time.Time) bool {
	accepted, refused := p.counts(now)
	return p == nil || (!p.mayBeGone(now) && !within(p.Declined, declinedPenalty, now) && (refused < 5 || accepted*4 >= refused))
}

// mayBeGone reports whether the peer has recently failed without a reply. Only a neighbour that we dial can
// prove unreachable, so silence counts too.
func (p *profile) mayBeGone(now time.Time) bool {
	return within(p.Unreachable, unreachablePenalty, now) || within(p.Silent, silentPenalty, now)
}

// capacity estimates the probability that the peer accepts a tunnel; one half if it was never asked.
func (p *profile) capacity(now time.Time) float64 {
	accepted, refused := p.counts(now)
	return (accepted + 1) / (accepted + refused + 2)
}

// proven reports whether recent acceptances outweigh failures.
func (p *profile) proven(now time.Time) bool {
	accepted, refused := p.counts(now)
	return accepted > refused && accepted >= 0.25
}

// cost orders peers for the fast tier: latency, weighted by the failures to expect. Every proven
// peer ranks before all others, however slow the network is.
func (p *profile) cost(now time.Time) float64 {
	if !p.proven(now) {
		return math.Inf(1)
	}
	capacity := p.capacity(now)
	return p.Latency.Seconds() / (capacity * capacity * capacity)
}

// A profileFile is the format of the file that Save writes.
type profileFile struct {
	Version  int
	Profiles map[string]*profile
}

const fileVersion = 1

// Save writes the profiles to a file.
func (t *Table) Save(path string) error {
	t.mu.Lock()
	s := profileFile{Version: fileVersion, Profiles: map[string]*profile{}}
	for hash, p := range t.profiles {
		if c, ok := t.provisional[hash]; ok {
			p = &c.profile
		}
		if !p.forgotten(t.now()) {
			s.Profiles[i2p.Base64.EncodeToString(hash[:])] = p
		}
	}
	b, err := json.Marshal(s)
	t.mu.Unlock()
	if err == nil {
		err = atomicfile.Replace(path, b, 0o600)
	}
	if err != nil {
		return fmt.Errorf("save peer profiles: %w", err)
	}
	return nil
}

// Load reads what Save wrote. A missing file counts as empty.
func (t *Table) Load(path string) error {
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	var s profileFile
	if err == nil {
		err = json.Unmarshal(b, &s)
	}
	if err == nil && s.Version > fileVersion {
		err = fmt.Errorf("format %d was written by a newer version of this program", s.Version)
	}
	if err != nil {
		return fmt.Errorf("load peer profiles %s: %w", path, err)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for name, p := range s.Profiles {
		hash, err := i2p.Base64.DecodeString(name)
		if err == nil && len(hash) == i2p.HashSize && p != nil && !p.forgotten(t.now()) {
			t.profiles[i2p.Hash(hash)] = p
		}
	}
	return nil
}
