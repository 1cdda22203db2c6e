package backend_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/servicetest"
	"github.com/onelease/onelease/test/testkit"
)

// These tests follow the advice of docs/go-api.md.

// TestGRPC makes a call, and stops the service while a streaming call is open.
func TestGRPC(t *testing.T) {
	service := backend.Listener(0, func(ctx context.Context, ln net.Listener) error {
		server := grpc.NewServer()
		grpc_health_v1.RegisterHealthServer(server, health.NewServer())
		err := server.Serve(ln)

		timer := time.AfterFunc(backend.TimeToEnd(ctx), server.Stop)
		defer timer.Stop()
		server.GracefulStop()
		return err
	})

	synctest.Test(t, func(t *testing.T) {
		world := servicetest.Start(t, service, servicetest.Options{PublicProfile: true})
		node := world.Remote()
		dial := func(ctx context.Context, addr string) (net.Conn, error) {
			return node.DialContext(ctx, "i2p", addr)
		}
		conn := testkit.Must(grpc.NewClient("passthrough:///"+world.Address(80),
			grpc.WithContextDialer(dial), grpc.WithTransportCredentials(insecure.NewCredentials())))
		defer conn.Close()

		client := grpc_health_v1.NewHealthClient(conn)
		response, err := client.Check(t.Context(), &grpc_health_v1.HealthCheckRequest{})
		if response.GetStatus() != grpc_health_v1.HealthCheckResponse_SERVING {
			t.Fatalf("Check = %v, %v; want SERVING", response, err)
		}

		watch := testkit.Must(client.Watch(t.Context(), &grpc_health_v1.HealthCheckRequest{}))
		testkit.Must(watch.Recv())
		began := time.Now()
		testkit.Check(t, world.Stop())
		if took := time.Since(began); took < 5*time.Second || took > time.Minute {
			t.Errorf("the stop took %v, want it to wait for the open call until the streams' limit", took)
		}
	})
}

// TestRootPattern checks that "GET /" conflicts with gRPC's pages on the default mux, and works on another.
func TestRootPattern(t *testing.T) {
	home := func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "home") }
	func() {
		defer func() {
			if text := fmt.Sprint(recover()); !strings.Contains(text, `conflicts with pattern "/debug/`) {
				t.Errorf("panic of the default mux = %s, want the conflict that the manual explains", text)
			}
		}()
		http.HandleFunc("GET /", home)
	}()

	synctest.Test(t, func(t *testing.T) {
		mux := http.NewServeMux()
		mux.HandleFunc("GET /", home)
		world := servicetest.Start(t, backend.HTTP(0, mux), servicetest.Options{})

		response := testkit.Must(world.Remote().Client().Get("http://" + world.Address(80) + "/debug/requests"))
		defer response.Body.Close()
		if page := testkit.Must(io.ReadAll(response.Body)); string(page) != "home" {
			t.Errorf("page of a new mux = %q, want home", page)
		}
	})
}
