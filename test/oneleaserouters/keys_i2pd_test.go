package oneleaserouters

import (
	"context"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/onelease/onelease/backend/host"
	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/i2p/router/link"
)

// changeKeys checks that a stream to an echo server behind a stock router keeps working while its
// session changes keys 25 times.
func (w *testNetwork) changeKeys(server string) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), 2*time.Minute)
	defer cancel()
	sessions, err := ratchet.New(ratchet.Config{NewKeysAfter: 20})
	if err != nil {
		w.t.Fatal(err)
	}
	h := w.newHost(ctx, sessions, false, func(r endpoint.Router) endpoint.Router { return r })
	conn, err := h.DialContext(ctx, "i2p", server)
	if err != nil {
		w.t.Fatal(err)
	}
	defer conn.Close()
	const size = 20_000 // small, to leave CPU time for parallel tests
	changes, echoed := 0, 0
	for began := time.Now(); changes < 25; echoed += size {
		if err := checkEcho(conn, size); err != nil {
			w.t.Fatalf("echo after %d key changes in %v: %v", changes, time.Since(began), err)
		}
		for _, session := range sessions.All() {
			changes = max(changes, session.KeyChanges())
		}
	}
	w.t.Logf("%d key changes within %d KB each way", changes, echoed/1000)
}

// newHost returns a Host that uses the given sessions, and the first router as wrap returns it.
func (w *testNetwork) newHost(ctx context.Context, sessions *ratchet.Sessions, published bool, wrap func(endpoint.Router) endpoint.Router) *host.Host {
	w.t.Helper()
	keys, err := i2p.GenerateKeys()
	if err != nil {
		w.t.Fatal(err)
	}
	quiet := slog.New(slog.DiscardHandler)
	ep := endpoint.New(endpoint.Config{Sessions: sessions, Log: quiet})
	h, err := host.NewHost(host.Config{Endpoint: ep, Destination: keys.Destination, Signer: keys, Logger: quiet})
	if err != nil {
		w.t.Fatal(err)
	}
	access, err := link.ReadAccess(filepath.Join(w.routers[0].dir, "router.access"))
	if err != nil {
		w.t.Fatal(err)
	}
	dialled, err := access.Dial(ctx)
	if err != nil {
		w.t.Fatal(err)
	}
	publisher := endpoint.NewPublisher(endpoint.PublisherConfig{Keys: keys, Endpoint: ep, Unpublished: !published, Log: quiet})
	transport := &struct{ *link.Session }{}
	l := ep.Connect("client", wrap(transport))
	transport.Session, err = link.NewConn(dialled).Open(ctx, link.Config{
		Key: [32]byte(keys.Destination.Hash()), Receive: l.Receive, Tunnels: balancer.Policy{}.TunnelSpec(),
		Changed: func(leases []i2p.Lease) { publisher.Report(l, leases, transport.PublishLeaseSet) },
	})
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { transport.Session.Close() })
	go publisher.Run(w.t.Context())
	go func() { _ = h.Run(w.t.Context()) }()
	return h
}
