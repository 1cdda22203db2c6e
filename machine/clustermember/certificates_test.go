package clustermember

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/test/testkit"
)

// TestCertificatesFollowTheClock starts a machine whose directory was created under a clock that was
// decades behind, so that even its CA has expired, or hours ahead.
func TestCertificatesFollowTheClock(t *testing.T) {
	for name, created := range map[string]time.Time{"behind": {}, "ahead": time.Now().Add(3 * time.Hour)} {
		t.Run(name, func(t *testing.T) {
			dir := testkit.SocketDir(t)
			cfg := Config{Dir: dir, Address: "127.0.0.1:7660", Listen: "127.0.0.1:0", Sites: []Site{{Name: MainSite, Dir: dir}}, Routers: []string{"a"}, Logger: slog.New(slog.DiscardHandler)}
			var frontendDir string
			synctest.Test(t, func(t *testing.T) { // begins in the year 2000
				time.Sleep(time.Until(created))
				m := &Machine{cfg: cfg, log: cfg.Logger, generated: map[string]bool{}}
				testkit.Check(t, m.prepareDir(t.Context()))
				testkit.Check(t, m.load())
				frontendDir = m.frontendDir("a")
				testkit.Check(t, m.ca.Load().SaveCredentials(pki.Identity{Cluster: m.info.Cluster, Role: pki.Frontend, Name: "a"}, frontendDir))
				testkit.Check(t, m.info.Write(frontendDir))
			})
			before := testkit.Must(pki.Load(dir))
			if before.Check(time.Now()) == nil {
				t.Fatal("the certificate is valid before its repair")
			}
			for range 2 { // the second start reads what the first has written
				m := testkit.Must(Start(t.Context(), cfg))
				testkit.Must(m.dialLeader(t.Context())).Close()
				testkit.Check(t, m.Close())
			}
			after := testkit.Must(pki.Load(frontendDir))
			if err := after.Check(time.Now()); err != nil || after.CAPin() != before.CAPin() {
				t.Errorf("frontend's certificate: %v, with CA %v; want a valid one of CA %v", err, after.CAPin(), before.CAPin())
			}
		})
	}
}
