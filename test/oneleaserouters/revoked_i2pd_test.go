package oneleaserouters

import (
	"context"
	"net"
	"os/exec"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/javai2p"
	"github.com/onelease/onelease/test/programs"
)

// TestRevokedClientOnStockRouters revokes the only client of one private site, and one of two clients of another.
// All keep loading pages, on i2pd and on Java I2P. Only the remaining client still gets them after eleven minutes.
func TestRevokedClientOnStockRouters(t *testing.T) {
	i2pd.Require(t)
	t.Parallel()
	const (
		accessLimit  = 11 * time.Minute
		observation  = 13 * time.Minute
		visitorIndex = 6
	)
	ctx, cancel := context.WithTimeout(t.Context(), observation+12*time.Minute)
	defer cancel()
	cfg := i2pd.Config{Version: i2pd.Newest, Routers: 7, Floodfills: 5, Killable: []int{visitorIndex}}
	w := &testNetwork{t: t, program: programs.Build(t, "cmd/onelease"), net: i2pd.Start(t, cfg)}
	java := javai2p.Start(t, w.net, javai2p.Config{})[0]
	stock := w.net.Router(visitorIndex)
	edges := w.startEdgesApartFrom(stock.Addr().Addr().String(), java.Addr().Addr().String())
	javaClient := java.OpenVisitor(t, javai2p.VisitorOptions{})
	sites := w.startPrivateSites(edges, java)

	// Java I2P keeps one key for each site, so the two clients visit different sites.
	var visitors []visitor
	isRevoked := map[string]bool{}
	for _, s := range sites {
		session := openWithKey(ctx, t, stock, s.Key)
		pair := []visitor{
			dialingVisitor("i2pd with "+string(s.kind), s.Address, func(ctx context.Context) (net.Conn, error) { return session(ctx, s.Address) }),
			dialingVisitor("Java I2P with "+string(s.kind), s.Address, func(ctx context.Context) (net.Conn, error) { return javaClient.Dial(ctx, s.Address+" "+s.Key) }),
		}
		for _, v := range pair {
			isRevoked[v.name] = s.kind == blind.PSK
		}
		visitors = append(visitors, pair...)
	}
	forEach(t, visitors, func(v *visitor) error { return v.awaitPageInAttempts(ctx) })

	for _, s := range sites {
		if s.kind == blind.PSK {
			w.changeClient(s, "revoke", "alice")
			continue
		}
		w.changeClient(s, "add", "bob")
		w.changeClient(s, "revoke", "bob")
	}
	revokedAt := time.Now()
	t.Logf("revoked at %v", revokedAt.Format(time.TimeOnly))

	forEach(t, visitors, func(v *visitor) error {
		var pages int
		var lastPage, longestGap time.Duration
		for time.Since(revokedAt) < observation {
			attempt, stop := context.WithTimeout(ctx, 30*time.Second)
			_, err := v.awaitPage(attempt)
			stop()
			if err == nil {
				pages++
				elapsed := time.Since(revokedAt).Round(time.Second)
				longestGap = max(longestGap, elapsed-lastPage)
				lastPage = elapsed
			}
			time.Sleep(5 * time.Second)
		}

		t.Logf("%s, revoked %v: %d pages, the last after %v, at most %v apart", v.name, isRevoked[v.name], pages, lastPage, longestGap)
		if hasAccess := lastPage > accessLimit; hasAccess == isRevoked[v.name] {
			t.Errorf("%s: access after %v = %v, want %v", v.name, accessLimit, hasAccess, !hasAccess)
		}
		return nil
	})
}

// changeClient runs "onelease client" for a site of startPrivateSites.
func (w *testNetwork) changeClient(s privateSite, verb, name string) {
	out, err := exec.Command(w.program, "client", verb, name, "--dir", s.dir, "--site", string(s.kind)).CombinedOutput()
	if err != nil {
		w.t.Fatalf("onelease client %s: %v\n%s", verb, err, out)
	}
}
