package doctor

import (
	"fmt"
	"slices"
	"testing"

	"github.com/onelease/onelease/i2p/simnet"
)

// Whether another machine has the key is said for sure by a router that has just found something else
// in the netDB: a router finds nothing while it has no tunnels.
func TestDuplicate(t *testing.T) {
	for name, test := range map[string]struct {
		spoil func(s *setup)
		want  State
	}{
		"nowhere":            {func(s *setup) {}, OK},
		"elsewhere":          {func(s *setup) { s.hostedElsewhere() }, Fail},
		"nowhere, quick":     {func(s *setup) { s.cfg.Quick = true }, Unknown},
		"elsewhere, quick":   {func(s *setup) { s.cfg.Quick = true; s.hostedElsewhere() }, Fail},
		"no tunnels are had": {func(s *setup) { s.stub(stub{}, addrA, addrB, addrC) }, Unknown},
	} {
		t.Run(name, func(t *testing.T) {
			report := inSetup(t, func(s *setup) {
				s.cfg.Life, s.cfg.Quick = Stopped, false
				test.spoil(s)
			})
			var states []State
			for _, r := range report.Results {
				if r.Check == checkDuplicate || r.Check == checkNetDB {
					states = append(states, r.State)
				}
			}
			if !slices.Equal(states, []State{test.want, test.want, test.want}) {
				t.Errorf("%v, want three times %s: %+v", states, test.want, report.Results)
			}
		})
	}
}

// Java I2P up to 2.3 finds what any client of the router has, the self-test's two Destinations
// too. It is judged right each time, and nothing is taken for proven by what it finds.
func TestJavaRoutersThatShareTheirStore(t *testing.T) {
	for try := range 12 {
		for _, there := range []bool{false, true} {
			report := inSetup(t, func(s *setup) {
				for _, addr := range []string{addrA, addrB, addrC} {
					name := fmt.Sprint(addr, " ", try) // which the router's chances go by
					s.dials[addr] = s.network.NewRouter(simnet.RouterConfig{Name: name, Profile: simnet.JavaI2P23, NoLoopback: true}).DialI2CP
				}
				s.cfg.Life, s.cfg.Quick = Stopped, false
				if there {
					s.hostedElsewhere()
				}
			})
			judged := map[string]State{checkTunnels: OK, checkOption: OK, checkDuplicate: Unknown}
			if there {
				judged[checkDuplicate] = Fail
			}
			count := map[string]int{}
			for _, r := range report.Results {
				if want, ok := judged[r.Check]; ok && r.State == want {
					count[r.Check]++
				}
			}
			if fmt.Sprint(count) != fmt.Sprint(map[string]int{checkTunnels: 3, checkOption: 3, checkDuplicate: 3}) {
				t.Errorf("try %d, hosted elsewhere %v: right are %v of three each: %+v", try, there, count, report.Results)
			}
		}
	}
}
