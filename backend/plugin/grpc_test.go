package plugin

import (
	"context"
	"net"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/test/testkit"
)

// grpcApp is the gRPC server of docs/go-api.md.
func grpcApp() backend.Service {
	return backend.Listener(0, func(ctx context.Context, ln net.Listener) error {
		server := grpc.NewServer()
		grpc_health_v1.RegisterHealthServer(server, health.NewServer())
		err := server.Serve(ln)

		timer := time.AfterFunc(backend.TimeToEnd(ctx), server.Stop)
		defer timer.Stop()
		server.GracefulStop()
		return err
	})
}

// TestGRPC checks that a gRPC server passes the tests of a new version, although it has no page.
func TestGRPC(t *testing.T) {
	t.Parallel()
	r := start(t, Config{Path: program(t, "grpc")}, fast)
	call := func() {
		t.Helper()
		dial := func(context.Context, string) (net.Conn, error) { return r.node.await(t, 0), nil }
		conn := testkit.Must(grpc.NewClient("passthrough:///site.i2p",
			grpc.WithContextDialer(dial), grpc.WithTransportCredentials(insecure.NewCredentials())))
		defer conn.Close()

		_, err := grpc_health_v1.NewHealthClient(conn).Check(t.Context(), &grpc_health_v1.HealthCheckRequest{})
		testkit.Check(t, err)
	}

	call()
	testkit.Check(t, r.sup.Reload(t.Context()))
	call()
}
