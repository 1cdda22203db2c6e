package faults

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

func TestMetricsShowLeaderAndOwner(t *testing.T) {
	runWeb(t, 20*time.Millisecond, func(c *webCluster) {
		expectRoles := func(running []*mt.Machine) {
			time.Sleep(30 * time.Second)
			for _, m := range running {
				want := []string{fmt.Sprintf("onelease_balancer_backend_owner{backend=%q} 1", c.Owner(c.site).Name)}
				if m == c.Leader() {
					want = append(want, "onelease_balancer_leads 1")
				}
				got := slices.DeleteFunc(m.Metrics(), func(line string) bool {
					isRole := strings.HasPrefix(line, "onelease_balancer_backend_owner") || strings.HasPrefix(line, "onelease_balancer_leads")
					return !isRole || strings.HasSuffix(line, " 0")
				})
				if !slices.Equal(got, want) {
					c.t.Errorf("roles in the metrics of %s = %q, want %q", m.Name, got, want)
				}
			}
		}
		expectRoles(c.Machines)
		c.Machines[0].Kill()
		expectRoles(c.Machines[1:])
	})
}
