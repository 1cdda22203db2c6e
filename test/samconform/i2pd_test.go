package samconform

import (
	"crypto/tls"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/test/i2pd"
)

// stockRouters is the number of routers that share the rows. Each gets a consecutive range, so that
// an i2pd crash affects few other rows.
const stockRouters = 8

// TestI2PD runs the suite against a stock i2pd and prints its results next to ours. Individual rows
// may fail on i2pd; the test fails only if all of them do.
func TestI2PD(t *testing.T) {
	i2pd.Require(t)
	t.Parallel()
	network := i2pd.Start(t, i2pd.Config{Routers: stockRouters})
	certificate, err := selfSigned()
	if err != nil {
		t.Fatal(err)
	}
	begin := time.Now()
	theirs := runOnStock(t, network, certificate)
	t.Logf("i2pd %s: %s, all in %.1f s", network.Version, summary(theirs), time.Since(begin).Seconds())
	columns := []column{{"Onelease", runOnOurs(t)}, {"i2pd " + network.Version, theirs}}
	t.Logf("side by side:\n%s", sideBySide(columns))
	if countPassed(theirs) == 0 {
		t.Error("i2pd passed no rows, so the suite is probably broken")
	}
	if *update {
		writePage(t, columns)
	}
}

// runOnStock runs each router's share of the rows.
func runOnStock(t *testing.T, network *i2pd.Network, certificate tls.Certificate) []result {
	rows := selectedRows(t)
	shares := slices.Collect(slices.Chunk(rows, max(1, (len(rows)+stockRouters-1)/stockRouters)))
	results := make([][]result, len(shares))
	var wg sync.WaitGroup
	for i, share := range shares {
		wg.Go(func() { results[i] = runOnRouter(t, network.Router(i), certificate, share) })
	}
	wg.Wait()
	for _, router := range network.Routers() {
		if err := router.Crash(); err != nil {
			t.Logf("%s crashed: %v", router, err)
		}
		router.Kill() // a crash must not fail the test
	}
	return slices.Concat(results...)
}

// runOnRouter runs rows on one router. If the router crashes, the rows that may have been affected
// are run once more.
func runOnRouter(t *testing.T, router *i2pd.Router, certificate tls.Certificate, rows []row) []result {
	results := runAll(t.Context(), stockTarget(t, router, certificate), rows, 6)
	crash := router.Crash()
	if crash == nil {
		return results
	}
	t.Logf("%s crashed during the rows starting at %q: %v", router, rows[0].description, crash)
	if err := router.Restart(t.Context()); err != nil {
		t.Errorf("restart %s: %v", router, err)
		return results
	}
	var retry []row
	for _, r := range results {
		if r.disconnected() {
			retry = append(retry, r.row)
		}
	}
	second := runAll(t.Context(), stockTarget(t, router, certificate), retry, 6)
	for i := range results {
		if results[i].disconnected() {
			results[i], second = second[0].skipIfCrashed(), second[1:]
		}
	}
	return results
}

// disconnected reports whether the row failed in a way that suggests a crash of the bridge.
func (r result) disconnected() bool {
	for _, symptom := range []string{"refused", "closed the", "reset", "EOF", "broken pipe"} {
		if strings.Contains(r.failure, symptom) {
			return true
		}
	}
	return false
}

// skipIfCrashed returns r, marked as skipped if the bridge was not listening.
func (r result) skipIfCrashed() result {
	if strings.Contains(r.failure, "connection refused") {
		r.failure, r.skipped = "", "i2pd crashed twice in neighbouring rows"
	}
	return r
}

// stockTarget returns a target for a router's SAM bridge. A zero-hop outbound tunnel gets sessions
// published sooner, and without the encryption type they would use only ElGamal.
func stockTarget(t *testing.T, router *i2pd.Router, certificate tls.Certificate) *target {
	s := &target{
		name: router.String(), tcp: router.SAMAddr(), udp: router.SAMUDPAddr(), authAddr: router.SAMAddr(), certificate: certificate,
		params:       "inbound.length=1 outbound.length=0 inbound.quantity=2 outbound.quantity=1 i2cp.leaseSetEncType=4",
		localTimeout: 5 * time.Second, tunnelTimeout: 50 * time.Second, deliveryTimeout: 15 * time.Second, resendInterval: time.Second,
	}
	if failure := s.findNewest(t.Context()); failure != "" {
		t.Errorf("%s: %s", router, failure)
	}
	return s
}
