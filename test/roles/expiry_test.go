package roles

import (
	"context"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/monitor/rolestatus"
	"github.com/onelease/onelease/test/embedded"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

// TestExpiryWithoutMajority checks that the remaining balancer and the frontends report the time
// until which new visitors are served. With ONELEASE_SOAK=1 it first measures, for an hour of
// virtual time, how long the site would last if the majority were lost.
func TestExpiryWithoutMajority(t *testing.T) {
	t.Run("onelease", func(t *testing.T) {
		runCluster(t, 3, 2, 1, func(t *testing.T, w *testCluster) {
			checkExpiry(t, w.Cluster, func() error {
				v := w.newVisitor()
				defer v.Close()
				_, err := ct.Get(v.Host(), w.Keys.Destination, 10*time.Second)
				return err
			})
		})
	})
	t.Run("stock", func(t *testing.T) {
		runStockCluster(t, 3, func(t *testing.T, c *stockCluster) {
			network := embedded.Start(embedded.Config{Members: 2, Profile: simnet.I2PD245})
			t.Cleanup(network.Close)
			for _, r := range network.Routers() {
				c.AddFrontend(r.Name, func(config *frontend.Config) { config.Router.Dial, config.Publisher = r.Dial, r.Publisher })
				c.report(r.Name)
			}
			ct.Await(t, "a frontend to attach", func() bool { return len(c.Status().GetFrontends()) > 0 })
			c.AddBackend("w1", nil)
			checkExpiry(t, c.Cluster, func() error {
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
				defer cancel()
				visitor := network.Remote()
				defer visitor.Close()
				client := visitor.Client()
				defer client.CloseIdleConnections()
				response, err := client.Do(ct.Must(http.NewRequestWithContext(ctx, http.MethodGet, "http://"+c.Keys.Destination.Base32(), nil)))
				if err != nil {
					return err
				}
				defer response.Body.Close()
				_, err = io.ReadAll(response.Body)
				return err
			})
		})
	})
}

func checkExpiry(t *testing.T, c *ct.Cluster, visit func() error) {
	ct.Await(t, "the first page", func() bool { return visit() == nil })
	time.Sleep(time.Minute)
	expiry := func() time.Time { return time.Unix(c.Node("b3").Nodes().GetDestinations()[0].GetExpires(), 0) }
	if os.Getenv("ONELEASE_SOAK") != "" {
		var left []time.Duration
		for ; len(left) < 3600; time.Sleep(time.Second) {
			left = append(left, time.Until(expiry()).Round(time.Second))
		}
		slices.Sort(left)
		t.Logf("time left: minimum %v, 5th percentile %v, median %v, maximum %v", left[0], left[len(left)/20], left[len(left)/2], left[len(left)-1])
	}
	owner := c.Status().GetOwner()
	c.Kill("b1")
	c.Kill("b2")
	awaitCheck(t, c, "majority", "[!] majority: no majority of the voters can be reached: start the machines that are down; ")
	awaitCheck(t, c, "majority", "; the site expires at ")
	expires := expiry()
	clock := expires.UTC().Format("15:04:05Z")
	awaitCheck(t, c, "majority", clock)
	awaitCheck(t, c, "majority", ", at the latest")
	awaitCheck(t, c, "majority", "only if they will never return, stop this one and run onelease cluster recover")
	if got := checkOf(c, "b3", "majority").Text; strings.Contains(got, "if w1, which holds") != (owner != "") {
		t.Errorf("check = %q, want it to name the owner %q if there is one", got, owner)
	}
	var last time.Time
	for _, f := range c.Frontends {
		ct.Await(t, "a frontend to report its expiry", func() bool {
			return strings.Contains(rolestatus.Frontend(f.Status(), nil, time.Now()).Line(), "the last LeaseSet expires at ")
		})
		if s := f.Status(); s.Publisher {
			last = s.ServesUntil
		}
	}
	if last.Before(expires) {
		t.Errorf("the publisher serves until %v, want at least the balancer's %v", last, expires)
	}

	const margin = 20 * time.Second
	time.Sleep(time.Until(expires) - margin)
	if err := visit(); err != nil {
		t.Errorf("visit %v before the reported expiry: %v", margin, err)
	}
	time.Sleep(time.Until(expires) + margin)
	if visit() == nil {
		t.Errorf("visit %v after the reported expiry succeeded, want a failure", margin)
	}
	awaitCheck(t, c, "majority", "the last LeaseSet that this machine knows expired at "+clock)
}
