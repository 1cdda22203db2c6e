package backend_test

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"testing"
	"testing/synctest"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/backendtest"
	"github.com/onelease/onelease/backend/host"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/test/testkit"
)

// A rig is a Host behind one in-memory frontend, and a network of visitors, inside a synctest bubble.
type rig struct {
	t        *testing.T
	keys     *i2p.Keys
	host     *host.Host
	frontend *backendtest.Frontend
	net      *backendtest.Net
	stopHost func()
}

// makeRig creates a rig without starting its Host.
func makeRig(t *testing.T, change func(*host.Config)) *rig {
	t.Helper()
	keys := testkit.Keys(t)
	frontend := backendtest.NewFrontend(keys.Destination)
	cfg := host.Config{
		Frontends:   []host.Frontend{{Name: "f0", Dial: frontend.Dial}},
		Destination: keys.Destination,
		Signer:      keys,
		Logger:      slog.New(slog.DiscardHandler),
	}
	if change != nil {
		change(&cfg)
	}

	return &rig{
		t:        t,
		keys:     keys,
		host:     testkit.Must(host.NewHost(cfg)),
		frontend: frontend,
		net:      backendtest.NewNet(t, []*backendtest.Frontend{frontend}),
		stopHost: func() {},
	}
}

// newRig returns a rig whose Host is up.
func newRig(t *testing.T, change func(*host.Config)) *rig {
	t.Helper()
	r := makeRig(t, change)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- r.host.Run(ctx) }()
	r.stopHost = func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Run: %v", err)
		}
		synctest.Wait() // let the frontend read the Host's last messages
	}

	synctest.Wait()
	return r
}

func (r *rig) stop() {
	r.net.Close()
	r.stopHost()
	r.frontend.Close()
}

// serve runs a service on r's Host. stop cancels its context and returns its error.
func (r *rig) serve(s backend.Service) (stop func() error) {
	ctx, cancel := context.WithCancel(r.t.Context())
	done := make(chan error, 1)
	go func() { done <- s.Serve(ctx, r.host) }()
	synctest.Wait()
	return func() error {
		cancel()
		return <-done
	}
}

// dial opens a stream from remote to a port of r's Destination.
func (r *rig) dial(remote *backendtest.StreamRemote, port uint16) net.Conn {
	r.t.Helper()
	conn, err := remote.Stack.Dial(r.t.Context(), streaming.NewRemote(r.keys.Destination), 0, port)
	if err != nil {
		r.t.Fatal(err)
	}
	return conn
}

// browser returns an HTTP client that dials from remote.
func (r *rig) browser(remote *backendtest.StreamRemote) *http.Client {
	transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return remote.Stack.Dial(ctx, streaming.NewRemote(r.keys.Destination), 0, 80)
	}}
	r.t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

// seeded returns n deterministic pseudorandom bytes.
func seeded(n int) []byte {
	b := make([]byte, n)
	rand.NewChaCha8([32]byte{}).Read(b)
	return b
}

var _ backend.PageReporter = (*host.Host)(nil)
