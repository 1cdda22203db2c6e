package doctor

import (
	"fmt"
	"slices"
	"testing"

	"github.com/onelease/onelease/i2p/simnet"
)

// TestDuplicate checks the detection of another machine that hosts the Destination. A router
// without tunnels finds nothing, so a failed lookup counts only if the router has just found
// something else in the netDB.
func TestDuplicate(t *testing.T) {
	for name, test := range map[string]struct {
		modify func(s *setup)
		want   State
	}{
		"nowhere":          {func(s *setup) {}, OK},
		"elsewhere":        {func(s *setup) { s.hostedElsewhere() }, Fail},
		"nowhere, quick":   {func(s *setup) { s.cfg.Quick = true }, Unknown},
		"elsewhere, quick": {func(s *setup) { s.cfg.Quick = true; s.hostedElsewhere() }, Fail},
		"no tunnels":       {func(s *setup) { s.stub(stub{}, addrA, addrB, addrC) }, Unknown},
	} {
		t.Run(name, func(t *testing.T) {
			report := inSetup(t, func(s *setup) {
				s.cfg.Life, s.cfg.Quick = Stopped, false
				test.modify(s)
			})
			var states []State
			for _, r := range report.Results {
				if r.Check == checkDuplicate || r.Check == checkNetDB {
					states = append(states, r.State)
				}
			}
			if !slices.Equal(states, []State{test.want, test.want, test.want}) {
				t.Errorf("states = %v, want %s for all three routers; results: %+v", states, test.want, report.Results)
			}
		})
	}
}

// TestJavaRoutersThatShareTheirStore checks doctor on Java I2P up to 2.3, where a lookup finds the
// LeaseSets of all the router's clients, including the self-test's two Destinations. The results
// must always be correct, and such lookups must not count as proof.
func TestJavaRoutersThatShareTheirStore(t *testing.T) {
	for attempt := range 12 {
		for _, elsewhere := range []bool{false, true} {
			report := inSetup(t, func(s *setup) {
				for _, addr := range []string{addrA, addrB, addrC} {
					name := fmt.Sprint(addr, " ", attempt) // seeds the router's random choices
					s.dials[addr] = s.network.NewRouter(simnet.RouterConfig{Name: name, Profile: simnet.JavaI2P23, NoLoopback: true}).DialI2CP
				}
				s.cfg.Life, s.cfg.Quick = Stopped, false
				if elsewhere {
					s.hostedElsewhere()
				}
			})
			wantStates := map[string]State{checkTunnels: OK, checkOption: OK, checkDuplicate: Unknown}
			if elsewhere {
				wantStates[checkDuplicate] = Fail
			}
			count := map[string]int{}
			for _, r := range report.Results {
				if want, ok := wantStates[r.Check]; ok && r.State == want {
					count[r.Check]++
				}
			}
			if fmt.Sprint(count) != fmt.Sprint(map[string]int{checkTunnels: 3, checkOption: 3, checkDuplicate: 3}) {
				t.Errorf("attempt %d, hosted elsewhere = %v: correct results = %v, want 3 of each; results: %+v", attempt, elsewhere, count, report.Results)
			}
		}
	}
}
