package liveness

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// A keepaliveSide is a process with one stream.
type keepaliveSide struct {
	*Keepalive
	hasWitness bool
	heardAt    atomic.Pointer[time.Time]
	sent       int
}

// exchange runs two sides for d. Their witnesses hear each other, and their stream works, as given.
func exchange(sides [2]*keepaliveSide, d time.Duration, witnessWorks, streamWorks bool) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(500 * time.Millisecond) {
		for i, s := range sides {
			if s.hasWitness && witnessWorks {
				s.heardAt.Store(new(time.Now()))
			}
			if due, witnessed := s.Tick(); due && streamWorks {
				s.sent++
				sides[1-i].Received()
				sides[1-i].SetPeerWitnessed(witnessed)
			}
		}
	}
}

func TestKeepalive(t *testing.T) {
	const timeout = 2 * time.Second
	for name, c := range map[string]struct {
		bothWitnessed             bool
		heartbeats                int // in a minute
		fault                     time.Duration
		witnessWorks, streamWorks bool
		lost                      bool
	}{
		"the process hangs":               {true, 12, timeout, false, false, true},
		"the witness fails":               {true, 12, time.Minute, false, true, false},
		"the stream stalls":               {true, 12, 6 * time.Second, true, false, false},
		"the stream fails":                {true, 12, 12 * time.Second, true, false, true},
		"the witness hears other process": {false, 120, timeout, true, false, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				sides := [2]*keepaliveSide{{hasWitness: true}, {hasWitness: c.bothWitnessed}}
				for _, s := range sides {
					s.heardAt.Store(new(time.Time))
					s.Keepalive = NewKeepalive(func() time.Time { return *s.heardAt.Load() })
				}
				lost := make(chan bool, 1)
				go func() { lost <- sides[0].AwaitSilence(t.Context().Done(), timeout) }()
				exchange(sides, 4*time.Second, true, true)

				before := sides[1].sent
				exchange(sides, time.Minute, true, true)
				if got := sides[1].sent - before; got != c.heartbeats || len(lost) > 0 {
					t.Fatalf("%d heartbeats and %d losses in a minute, want %d and none", got, len(lost), c.heartbeats)
				}

				exchange(sides, c.fault, c.witnessWorks, c.streamWorks)
				if got := len(lost) > 0; got != c.lost {
					t.Errorf("lost after %v = %v, want %v", c.fault, got, c.lost)
				}
			})
		})
	}
}
