package node_test

import (
	"errors"
	"io"
	"log/slog"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/embedded"
)

// TestChangeRouters checks that a running site can move from one stock router to another.
func TestChangeRouters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := embedded.Start(embedded.Config{})
		defer network.Close()
		byName := map[string]onelease.Router{}
		for _, r := range network.Routers() {
			byName[r.Name] = r
		}
		spec := i2p.TunnelSpec{Inbound: i2p.TunnelSide{Length: 2, Variance: 1, Quantity: 2}, Outbound: i2p.TunnelSide{Length: 1}}
		node, err := onelease.Start(onelease.Config{
			Routers: []onelease.Router{byName["member-1"], byName["publisher"]}, Tunnels: &spec, Logger: slog.New(slog.DiscardHandler),
			Service: backend.HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "hello") })),
		})
		if err != nil {
			t.Fatal(err)
		}
		defer node.Close()
		time.Sleep(time.Minute)
		for _, err := range []error{
			node.ChangeRouters(nil, "publisher"), node.ChangeRouters(nil, "nobody"), node.ChangeRouters([]onelease.Router{byName["member-1"]}),
			node.ChangeRouters([]onelease.Router{{Name: "own", Own: &onelease.OwnRouter{Dial: byName["member-2"].Dial}}}, "member-1", "publisher"),
		} {
			if !errors.Is(err, onelease.ErrConfig) {
				t.Errorf("ChangeRouters with an invalid change = %v, want ErrConfig", err)
			}
		}
		if err := node.ChangeRouters([]onelease.Router{byName["member-2"]}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if n := assembly.SiteOf(node).Status().Leader.GetMerged().GetRouters(); n != 2 {
			t.Errorf("the LeaseSet lists %d routers, want 2", n)
		}
		options, _ := network.Router("member-2").Session(node.Destination().Hash())
		spec.Outbound.Quantity = 3
		if (i2p.TunnelSpec{}).With(options) != spec {
			t.Errorf("new router's session options = %v, want tunnels %+v", options, spec)
		}
		if err := node.ChangeRouters(nil, "member-1"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		s := assembly.SiteOf(node).Status()
		if len(s.Frontends) != 2 || len(s.Leader.GetFrontends()) != 2 || len(s.Backend.Frontends) != 1 || s.Leader.GetMerged().GetRouters() != 1 {
			t.Errorf("status after removal = %+v, want 2 frontends, of which 1 serves", s)
		}
		if _, open := network.Router("member-1").Session(node.Destination().Hash()); open {
			t.Error("the removed router still has the session")
		}
		client := network.Remote().Client()
		defer client.CloseIdleConnections()
		response, err := client.Get("http://" + node.Destination().Base32())
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		if body, _ := io.ReadAll(response.Body); string(body) != "hello" {
			t.Errorf("page = %q, want hello", body)
		}
	})
}
