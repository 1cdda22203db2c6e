package host

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/dispatch"
	"github.com/onelease/onelease/backend/fence"
	"github.com/onelease/onelease/backend/healthcheck"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/payload"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/test/testkit/sessiontest"
)

type testOwner struct {
	*dispatch.Hub
	t    *testing.T
	keys *i2p.Keys
}

func newTestOwner(t *testing.T, e *endpoint.Endpoint, keys *i2p.Keys) testOwner {
	hub, err := dispatch.NewHub(dispatch.Config{
		Endpoint: e, Destination: keys.Destination, IDKey: make([]byte, 32), Drops: new(dispatch.Drops), Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		hub.Close()
		time.Sleep(time.Minute)
	})
	return testOwner{hub, t, keys}
}

// remote returns a Host that is attached through SAM. The caller runs it.
func (o testOwner) remote(name string, weight int) *Host {
	port := dispatch.NewPort(new(dispatch.Drops))
	host, err := NewHost(Config{
		Name: name, Weight: weight, Owner: port, Endpoint: endpoint.New(endpoint.Config{}), Destination: o.keys.Destination, Signer: o.keys,
	})
	if err != nil {
		o.t.Fatal(err)
	}
	near, far := memconn.Pair("owner")
	go o.ServeConn(far)
	go port.Connect(o.t.Context(), func(context.Context) (net.Conn, error) { return near, nil })
	return host
}

// TestWeights checks that ten backends of an owner receive 11,000 senders in proportion to their
// weights.
func TestWeights(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		site := sessiontest.New(t, ratchet.Config{}, nil)
		owner := newTestOwner(t, site.Endpoint(), site.Keys)
		for i := range 10 {
			host := owner.remote(fmt.Sprint("web-", i), i+1)
			go host.Run(t.Context())
			if _, err := host.ListenPacket(backend.Datagram3, 0); err != nil {
				t.Fatal(err)
			}
		}
		synctest.Wait()
		random, datagram := rand.NewChaCha8([32]byte{}), append(make([]byte, i2p.HashSize), 0, 3, 'x')
		for range 55 * 200 {
			random.Read(datagram[:i2p.HashSize])
			owner.Receive(endpoint.Packet{Payload: payload.Payload{Protocol: uint8(backend.Datagram3), Data: datagram}})
		}
		if n := len(owner.Sessions()); n != 10 {
			t.Fatalf("%d backends are attached, want 10", n)
		}
		for _, s := range owner.Sessions() {
			if want := float64(200 * s.Backend.Weight); want == 0 || math.Abs(float64(s.Delivered)-want) > 3*math.Sqrt(want) {
				t.Errorf("%s got %d senders, want about %v", s.Backend.Name, s.Delivered, want)
			}
		}
	})
}

// TestHealthDoesNotFlap checks that a service that keeps failing gets its visitors back immediately
// only once, and afterwards only when it is stable.
func TestHealthDoesNotFlap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		site := sessiontest.New(t, ratchet.Config{}, nil)
		owner := newTestOwner(t, site.Endpoint(), site.Keys)
		host := owner.remote("web", 1)
		go host.Run(t.Context())
		if _, err := host.Listen(80); err != nil {
			t.Fatal(err)
		}
		report := func(err error, wait time.Duration, wantHealthy bool) {
			t.Helper()
			backend.ReportHealth(host, err)
			if time.Sleep(wait); owner.Sessions()[0].Backend.Unhealthy == wantHealthy {
				t.Fatalf("%v after reporting %v: the owner sees the wrong health, want healthy = %v", wait, err, wantHealthy)
			}
		}
		for i := range 10 {
			report(errors.New("crashed"), time.Second, false)
			report(nil, 10*time.Second, i == 0)
		}
		if _, isRecovering := host.Health().(recovery); !isRecovering {
			t.Errorf("health during the recovery = %q, want it not to repeat the outdated failure", host.Health())
		}
		report(nil, 6*time.Second, true)

		// Neither a release nor a wait for data needs such proof, but an application that was only busy does.
		report(fmt.Errorf("service: %w", healthcheck.Pause{}), time.Second, false)
		report(nil, time.Second, true)
		report(fence.ErrDataAwaited, time.Second, false)
		report(nil, time.Second, true)
		report(errors.New("starting"), time.Second, false) // the wait was no recovery, so this is no relapse
		report(nil, time.Second, true)
		report(healthcheck.MarkBusy(errors.New("slow")), time.Second, false)
		report(nil, time.Second, false)
	})
}
