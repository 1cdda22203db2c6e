package pki

import (
	"context"
	"testing"

	"google.golang.org/grpc/credentials"

	"github.com/onelease/onelease/internal/memconn"
)

// TestUnderGRPC checks that the configurations work with gRPC, which modifies their ALPN protocols,
// server name and cipher suites.
func TestUnderGRPC(t *testing.T) {
	ca := newTestCA(t)
	b, f := node(t, ca, Balancer, "b1"), node(t, ca, Frontend, "f1")
	clientConn, serverConn := memconn.Pair("balancer")
	defer clientConn.Close()
	defer serverConn.Close()
	served := make(chan credentials.AuthInfo, 1)
	go func() {
		_, info, err := credentials.NewTLS(ServerTLS(Static(b))).ServerHandshake(serverConn)
		if err != nil {
			t.Error(err)
			serverConn.Close()
		}
		served <- info
	}()
	_, info, err := credentials.NewTLS(ClientTLS(Static(f), Balancer, "b1")).ClientHandshake(context.Background(), "10.0.0.1:7650", clientConn)
	if err != nil {
		t.Fatal(err)
	}
	for want, info := range map[Identity]credentials.AuthInfo{b.Identity(): info, f.Identity(): <-served} {
		tlsInfo, ok := info.(credentials.TLSInfo)
		if got, known := PeerIdentity(tlsInfo.State); !ok || !known || got != want {
			t.Errorf("PeerIdentity under gRPC = %v, %v; want %v", got, known, want)
		}
	}
}
