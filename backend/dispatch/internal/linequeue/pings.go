package linequeue

import (
	"slices"
	"time"
)

const (
	// A machine's pings are delayed while they take queueDelay longer than the shortest within pingMemory.
	// A longer route thus soon becomes the usual one. During a crowd all recent pings have met a queue, so
	// pingMemoryInCrowd applies.
	queueDelay        = 150 * time.Millisecond
	pingMemory        = 15 * time.Second
	pingMemoryInCrowd = 10 * time.Minute
	// A machine within nearRoundTrip is the owner itself, or is not reached through its line.
	nearRoundTrip = 5 * time.Millisecond
	// minMachines is the number of distant machines that can distinguish the owner's uplink from one of theirs.
	minMachines = 2
)

type ping struct {
	at        time.Time
	roundTrip time.Duration
}

// pings follows the round trips to the machines.
type pings struct {
	// byMachine holds the recent pings that are shorter than all later ones. The first is the shortest.
	byMachine map[string][]ping
	// isNear is never reset, because a busy processor delays even the owner's pings to itself.
	isNear map[string]bool
}

// update records the current round trips. If those to all distant machines are delayed, it returns the longest
// delay, and otherwise 0.
func (p *pings) update(now time.Time, roundTrips map[string]time.Duration) (delay time.Duration) {
	if p.byMachine == nil {
		p.byMachine = map[string][]ping{}
		p.isNear = map[string]bool{}
	}

	distant, delayed := 0, 0
	for machine, roundTrip := range roundTrips {
		if roundTrip <= nearRoundTrip {
			p.isNear[machine] = true
		}
		if p.isNear[machine] {
			continue
		}

		shortest := p.add(machine, ping{now, roundTrip})
		distant++
		if roundTrip > shortest+queueDelay {
			delayed++
			delay = max(delay, roundTrip-shortest)
		}
	}
	if distant < minMachines || delayed < distant {
		return 0
	}
	return delay
}

// add records a ping, and returns the machine's shortest round trip.
func (p *pings) add(machine string, latest ping) time.Duration {
	recent := slices.DeleteFunc(p.byMachine[machine], func(old ping) bool { return old.roundTrip >= latest.roundTrip })
	recent = append(recent, latest)
	p.byMachine[machine] = recent
	return recent[0].roundTrip
}

func (p *pings) forgetBefore(limit time.Time) {
	for machine, recent := range p.byMachine {
		p.byMachine[machine] = slices.DeleteFunc(recent, func(old ping) bool { return old.at.Before(limit) })
		if len(p.byMachine[machine]) == 0 {
			delete(p.byMachine, machine)
		}
	}
}
