package roles

import (
	"context"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/dialer"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/reloadpb"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

// TestReloadThroughLeader checks that an operator's order reaches the named backend on Onelease
// routers, also after the leader has hung, and that no other role can give one.
func TestReloadThroughLeader(t *testing.T) {
	runCluster(t, 3, 1, 1, func(t *testing.T, w *testCluster) {
		w.AddBackend("w2", func(spec *assembly.Spec) {
			spec.ReloadPlugin = func(_ context.Context, service string) *reloadpb.Result {
				time.Sleep(40 * time.Second) // longer than any timeout of the order itself
				return &reloadpb.Result{Version: service + "\x1b2"}
			}
		})
		reload := func(backend string) (controlplane.ReloadResult, error) {
			conn := ct.Must(w.Operate(t.Context()))
			defer conn.Close()
			return conn.ReloadPlugin(t.Context(), "", backend, "app")
		}
		expect := func(backend string, want controlplane.ReloadResult) {
			t.Helper()
			if got, err := reload(backend); got != want || err != nil {
				t.Errorf("reload on %s = %+v, %v; want %+v", backend, got, err, want)
			}
		}
		expect("w1", controlplane.ReloadResult{Absent: true})
		expect("w2", controlplane.ReloadResult{Version: "app 2"})

		hung := w.Leader()
		w.LAN.Hang(hung.Name())
		ct.Await(t, "another leader", func() bool { return w.Leader() != nil && w.Leader() != hung })
		expect("w2", controlplane.ReloadResult{Version: "app 2"})
		w.LAN.Heal()

		w.Kill("w2")
		if _, err := reload("w2"); err == nil || !strings.Contains(err.Error(), "does not respond") {
			t.Errorf("reload on a dead backend = %v, want an error that it does not respond", err)
		}

		for role, name := range map[pki.Role]string{pki.Backend: "w1", pki.Frontend: "f1", pki.Balancer: "b1"} {
			d := dialer.Dialer{Dial: w.Dial, TLS: pki.ClientTLS(ct.Must(w.Join(t.Context(), role, name)), pki.Balancer, "")}
			conn := ct.Must(d.Connect(w.Leader().Address()))
			_, err := reloadpb.NewReloadsClient(conn).Reload(t.Context(), &reloadpb.ReloadRequest{Backend: "w1", Service: "app"})
			if conn.Close(); status.Code(err) != codes.PermissionDenied {
				t.Errorf("Reload by a %s = %v, want PermissionDenied", role, err)
			}
		}
	})
}
