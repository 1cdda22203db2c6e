package simnet_test

import (
	"fmt"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/test/switches"
)

// A killCase describes how a service reacts to the loss of a member, and how long its remotes may
// go unanswered afterwards.
type killCase struct {
	name         string
	profile      simnet.Profile
	ownLifetime  time.Duration
	keepsSession bool // RemoteConfig.KeepsSession
	reaction
	// after is the time from the first message to the kill. It is chosen so that the merged
	// LeaseSet can be republished immediately.
	after                time.Duration
	minOutage, maxOutage time.Duration // bounds on the time until the first successful round trip
	measured             string        // result measured with stock routers
}

// A reaction describes what a service does when it loses a member.
type reaction struct {
	rotate, hello bool
	rotateDelay   time.Duration // delay between the hello and the rotation
	helloInterval time.Duration // interval between hellos; 0 sends only one
}

// young and old are session ages at the time of the kill. never is the outage of a remote that does
// not recover.
const (
	young = 45 * time.Second
	old   = 205 * time.Second
	never = time.Hour
)

var (
	noReaction      = reaction{}
	rotateOnly      = reaction{rotate: true}
	helloOnly       = reaction{hello: true}
	rotateAndHello  = reaction{rotate: true, hello: true}
	helloThenRotate = reaction{rotate: true, hello: true, rotateDelay: 2 * time.Second}
	repeatedHello   = reaction{hello: true, helloInterval: 8 * time.Second}
)

var killCases = []killCase{
	{"no reaction", simnet.I2PD245, 90 * time.Second, false, noReaction, old,
		80 * time.Second, 125 * time.Second, "90 s"},
	{"rotation, 25 s leases", simnet.I2PD245, 25 * time.Second, false, rotateOnly, old,
		5 * time.Second, 30 * time.Second, "16-25 s"},
	{"rotation and hello", simnet.I2PD245, 90 * time.Second, false, rotateAndHello, old,
		0, time.Second, "0 messages lost"},
	{"rotation and hello", simnet.I2PD258, 90 * time.Second, false, rotateAndHello, old,
		0, 2 * time.Second, "at most one message lost"},
	{"hello, old sessions", simnet.I2PD245, 90 * time.Second, false, helloOnly, old,
		0, 2 * time.Second, "0.09-1.6 s"},
	{"hello, old sessions", simnet.I2PD258, 90 * time.Second, false, helloOnly, old,
		0, 2 * time.Second, "0.09-1.6 s"},
	{"rotation and hello", simnet.JavaI2P, 90 * time.Second, false, rotateAndHello, old,
		0, 2 * time.Second, "not measured"},
	{"hello, young sessions", simnet.I2PD245, 90 * time.Second, false, helloOnly, young,
		60 * time.Second, 130 * time.Second, "when 120 s old"},

	{"kept, rotation and hello, young", simnet.I2PD245, 90 * time.Second, true, rotateAndHello, young,
		never, never, "none of 3 within 40 s"},
	{"kept, rotation and hello, old", simnet.I2PD245, 90 * time.Second, true, rotateAndHello, old,
		never, never, "none of 17 streams"},
	{"kept, rotation and hello, old", simnet.I2PD258, 90 * time.Second, true, rotateAndHello, old,
		never, never, "not measured"},
	{"kept, hello, rotation 2 s later, old", simnet.I2PD245, 90 * time.Second, true, helloThenRotate, old,
		0, 2 * time.Second, "0.2-1.2 s, one message lost"},
	{"kept, hello, rotation 2 s later, old", simnet.I2PD258, 90 * time.Second, true, helloThenRotate, old,
		0, 2 * time.Second, "not measured"},
	{"kept, hello, old", simnet.I2PD245, 90 * time.Second, true, helloOnly, old,
		0, 2 * time.Second, "mostly immediate"},
	{"kept, hello, young", simnet.I2PD245, 90 * time.Second, true, helloOnly, young,
		never, never, "not measured"},
	// The sessions are 120 to 136 s old when the remotes recover.
	{"kept, hello every 8 s, young", simnet.I2PD245, 90 * time.Second, true, repeatedHello, young,
		75 * time.Second, 91 * time.Second, "not measured"},
	// i2pd 2.58 drops all pings after the first until its path expires.
	{"kept, hello every 8 s, young", simnet.I2PD258, 90 * time.Second, true, repeatedHello, young,
		120 * time.Second, 130 * time.Second, "not measured"},
}

// TestKill checks and logs how long remotes go unanswered after their member is killed. It kills
// the member with the most remotes. With ONELEASE_SOAK=1 it also runs the cases that differ only in
// the router profile.
func TestKill(t *testing.T) {
	switches.SkipUnlessLong(t)
	type outcome struct {
		name                 string
		minOutage, maxOutage time.Duration
	}
	seen := map[outcome]bool{}
	for _, c := range killCases {
		o := outcome{c.name, c.minOutage, c.maxOutage}
		if seen[o] && os.Getenv("ONELEASE_SOAK") == "" {
			continue
		}
		seen[o] = true
		t.Run(c.name+", "+c.profile.Name, func(t *testing.T) {
			synctest.Test(t, c.test)
		})
	}
}

func (c killCase) test(t *testing.T) {
	r := startRun(t, plan{sticky: true, ownLifetime: c.ownLifetime, seed: 3, profile: c.profile, remotes: 6, keepsSession: c.keepsSession, duration: 6 * time.Minute})
	time.Sleep(c.after)
	killed := time.Now()
	stranded := r.kill(r.busiest(), c.rotate && c.rotateDelay == 0)
	c.react(r, stranded)
	r.finish()
	if len(stranded) == 0 {
		t.Fatal("the killed member served no remotes")
	}
	for _, i := range stranded {
		lost, _, first := r.remotes[i].lost(killed, r.end)
		result := fmt.Sprintf("recovered after %6.1f s", first.Seconds())
		if first < 0 {
			first, result = never, fmt.Sprintf("not recovered in %.0f s", r.end.Sub(killed).Seconds())
		}
		t.Logf("%-36s %-14s %-24s, %4d lost (measured: %s)", c.name, c.profile.Name, result, lost, c.measured)
		if first < c.minOutage || first > c.maxOutage {
			t.Errorf("remote %d recovered after %v, want %v to %v", i, first, c.minOutage, c.maxOutage)
		}
	}
	t.Log(lossTable(r.n.Stats()))
}

// react performs the reaction that follows the kill, including a delayed key rotation if the case
// has one.
func (c killCase) react(r *run, stranded []byte) {
	if c.hello {
		r.hello(stranded)
	}
	if c.rotateDelay > 0 {
		time.Sleep(c.rotateDelay)
		r.push(true)
	}
	for c.helloInterval > 0 && time.Until(r.end) > c.helloInterval {
		time.Sleep(c.helloInterval)
		r.hello(stranded)
	}
}

// busiest returns the member that received the latest messages of the most remotes.
func (s *service) busiest() *member {
	s.mu.Lock()
	defer s.mu.Unlock()
	count := map[*member]int{}
	best := s.members[0]
	for i := range s.remotes {
		m := s.lastMember[byte(i)]
		if count[m]++; count[m] > count[best] {
			best = m
		}
	}
	return best
}
