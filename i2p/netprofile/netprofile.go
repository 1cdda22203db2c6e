// Package netprofile describes the visitors of the public I2P network, for simulations and benchmarks.
// It is the only definition of that profile. No code that serves real visitors may depend on its values.
//
// The evidence for the values is thin, and DESIGN.md lists it. So check a mechanism with half and twice
// the spread too:
//
//	profile := netprofile.Public().ScaleSpread(2)
//	path := profile.NewPath(seed, time.Now())
//	arrival, delivered := path.ToVisitor(time.Now(), len(packet))
//
// This package is unsupported: any release may change, move or delete it.
package netprofile

import (
	"math"
	"math/rand/v2"
	"time"
)

// Bounds of a drawn round trip. The upper one is what I2P's streaming documentation advises testing with.
const (
	MinRoundTrip = 400 * time.Millisecond
	MaxRoundTrip = 15 * time.Second
)

// HopsPerTunnel is the default length of a tunnel. A round trip passes four tunnels.
const HopsPerTunnel = 3

// A Profile describes how visitors differ. The zero value of a field switches its effect off.
type Profile struct {
	// RoundTrip is the median of the visitors' round trips, and Spread is the standard deviation of their logarithm.
	RoundTrip time.Duration
	Spread    float64
	// RedrawInterval is how often a visitor gets another round trip, because its tunnels are replaced.
	RedrawInterval time.Duration
	// Jitter is the mean extra delay of a round trip. It is exponentially distributed, and changes about every second.
	Jitter time.Duration

	// Rate is the speed of a visitor's tunnel, in bytes per second. The share SlowShare of the
	// visitors has a speed between MinSlowRate and MaxSlowRate instead.
	Rate                     float64
	SlowShare                float64
	MinSlowRate, MaxSlowRate float64

	// Loss is the share of the messages that is lost in each direction.
	Loss float64

	// PausesPerHour is how often each hop holds its messages for a while. The length of a pause
	// is log-normal, with the median MedianPause, and at most MaxPause.
	PausesPerHour         float64
	MedianPause, MaxPause time.Duration

	// BuildSuccess is the share of the tunnel builds that succeed.
	BuildSuccess float64
	// JavaShare is the share of the visitors whose router is Java I2P or I2P+. The others run i2pd.
	JavaShare float64
}

// Public returns the profile of the public network.
func Public() Profile {
	return Profile{
		RoundTrip:      1600 * time.Millisecond,
		Spread:         0.6,
		RedrawInterval: 10 * time.Minute,
		Jitter:         200 * time.Millisecond,
		Rate:           50_000,
		SlowShare:      0.2,
		MinSlowRate:    5_000,
		MaxSlowRate:    30_000,
		Loss:           0.02,
		PausesPerHour:  4,
		MedianPause:    3 * time.Second,
		MaxPause:       20 * time.Second,
		BuildSuccess:   0.25,
		JavaShare:      0.5,
	}
}

// ScaleSpread returns the profile with its Spread multiplied by factor.
func (p Profile) ScaleSpread(factor float64) Profile {
	p.Spread *= factor
	return p
}

// DrawRoundTrip returns a visitor's round trip, without jitter and pauses.
func (p Profile) DrawRoundTrip(random *rand.Rand) time.Duration {
	if p.Spread == 0 {
		return p.RoundTrip
	}
	return min(max(logNormal(random, p.RoundTrip, p.Spread), MinRoundTrip), MaxRoundTrip)
}

// DrawRate returns the speed of a visitor's tunnel, in bytes per second. Zero means no limit.
func (p Profile) DrawRate(random *rand.Rand) float64 {
	if random.Float64() >= p.SlowShare {
		return p.Rate
	}
	return p.MinSlowRate + (p.MaxSlowRate-p.MinSlowRate)*random.Float64()
}

// pauseSpread is the standard deviation of the logarithm of a pause's length.
const pauseSpread = 0.7

// AfterPause returns when a message leaves a chain of hops that it reaches at the given time. That is
// the same time, unless one of the hops is pausing. The pauses depend only on id and on the clock, so all
// messages that pass the same chain meet the same pauses.
func (p Profile) AfterPause(at time.Time, id uint64, hops int) time.Time {
	if p.PausesPerHour == 0 {
		return at
	}
	// Each minute has at most one pause, which may last into the next minute.
	chance := float64(hops) * p.PausesPerHour / 60
	minute := at.Truncate(time.Minute)
	for _, start := range [...]time.Time{minute.Add(-time.Minute), minute} {
		random := rand.New(rand.NewPCG(id, uint64(start.Unix())))
		if random.Float64() >= chance {
			continue
		}
		start = start.Add(time.Duration(random.Int64N(int64(time.Minute))))
		end := start.Add(min(logNormal(random, p.MedianPause, pauseSpread), p.MaxPause))
		if !at.Before(start) && at.Before(end) {
			return end
		}
	}
	return at
}

func logNormal(random *rand.Rand, median time.Duration, spread float64) time.Duration {
	return time.Duration(float64(median) * math.Exp(spread*random.NormFloat64()))
}
