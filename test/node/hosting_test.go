package node_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/test/embedded"
)

// echoOn accepts streams from ln and echoes their data until ln is closed.
func echoOn(ln net.Listener) {
	for {
		c, err := ln.Accept()
		if err != nil {
			return
		}
		go func() {
			defer c.Close()
			io.Copy(c, c)
		}()
	}
}

// TestHostingOutboundOnly checks that an outbound-only Destination has no LeaseSet in the netDB and
// no session on the publisher, and that its streams survive the loss of either router.
func TestHostingOutboundOnly(t *testing.T) {
	for _, killed := range []string{"member-1", "member-2"} {
		t.Run(killed, func(t *testing.T) {
			inHosting(t, embedded.Config{}, onelease.HostingConfig{}, func(w *hostingFixture) {
				server := w.open(onelease.Opening{Publish: true})
				serveEcho(t, server, 7)
				client := w.open(onelease.Opening{})
				w.untilPublished(server)
				c := w.dial(client, server, 7)
				defer c.Close()
				if err := checkEcho(c, "before\n"); err != nil {
					t.Fatal(err)
				}
				hash := client.Keys().Destination.Hash()
				if _, ok := w.network.Lookup(hash); ok {
					t.Error("outbound-only Destination is in the netDB, want it unpublished")
				}
				if _, ok := w.network.Router("publisher").Session(hash); ok {
					t.Error("outbound-only Destination has a session on the publisher, want none")
				}
				time.Sleep(130 * time.Second) // younger sessions cannot be migrated
				w.network.Router(killed).Kill()
				began := time.Now()
				if err := checkEcho(c, "after\n"); err != nil {
					t.Fatalf("%v\n%s", err, w.log.tail())
				}
				t.Logf("stream resumed after %v", time.Since(began))
			})
		})
	}
}

// TestHostingUnpublishedFlag checks that the LeaseSet of an outbound-only Destination is flagged as
// unpublished, which saves peers a netDB lookup, and that the flag is cleared once the Destination
// is published.
func TestHostingUnpublishedFlag(t *testing.T) {
	inHosting(t, embedded.Config{Profile: simnet.JavaI2P}, onelease.HostingConfig{}, func(w *hostingFixture) {
		remote := w.network.NewRemote(simnet.RemoteConfig{Profile: simnet.JavaI2P, Published: true})
		keys, err := i2p.GenerateKeys()
		if err != nil {
			t.Fatal(err)
		}
		fresh, imported := w.open(onelease.Opening{}), w.open(onelease.Opening{Keys: keys})
		time.Sleep(20 * time.Second) // wait for the remote to be published
		received := func(d *onelease.Hosted) *i2p.LeaseSet2 {
			ctx, cancel := context.WithTimeout(w.t.Context(), 30*time.Second)
			defer cancel()
			d.Host().DialContext(ctx, "i2p", remote.Destination().Base32()) // the remote is not listening
			raw, _ := remote.LeaseSet(d.Keys().Destination.Hash())
			ls, _, err := i2p.ParseLeaseSet2(raw)
			if err != nil {
				t.Fatalf("the remote has no LeaseSet: %v", err)
			}
			return ls
		}
		if flags := received(fresh).Flags; flags != i2p.FlagUnpublished {
			t.Errorf("flags of an outbound-only Destination = %b, want FlagUnpublished", flags)
		}
		if flags := received(imported).Flags; flags != 0 {
			t.Errorf("flags with imported keys, which may be published elsewhere = %b, want 0", flags)
		}
		fresh.Publish()
		if flags := w.untilPublished(fresh).Flags | received(fresh).Flags; flags != 0 {
			t.Errorf("flags after Publish = %b, want 0", flags)
		}
	})
}

// TestHostingNear checks that with Near, local Destinations reach each other after all routers have
// failed, whether published or not, on both existing and new streams.
func TestHostingNear(t *testing.T) {
	inHosting(t, embedded.Config{}, onelease.HostingConfig{Near: true}, func(w *hostingFixture) {
		server, client := w.open(onelease.Opening{}), w.open(onelease.Opening{})
		serveEcho(t, server, 7)
		before := w.dial(client, server, 7)
		defer before.Close()
		for _, name := range []string{"member-1", "member-2", "publisher"} {
			w.network.Router(name).Kill()
		}
		after := w.dial(client, server, 7)
		defer after.Close()
		for _, c := range []net.Conn{before, after} {
			began := time.Now()
			if err := checkEcho(c, "neighbor\n"); err != nil {
				t.Fatal(err)
			}
			if took := time.Since(began); took > time.Second {
				t.Errorf("echo took %v, want at most 1s", took)
			}
		}
	})
}

// TestHostingPublish checks that a Destination is reachable after Publish.
func TestHostingPublish(t *testing.T) {
	inHosting(t, embedded.Config{}, onelease.HostingConfig{}, func(w *hostingFixture) {
		server, client := w.open(onelease.Opening{}), w.open(onelease.Opening{})
		serveEcho(t, server, 7)
		server.Publish()
		server.Publish()
		if ls := w.untilPublished(server); len(ls.Leases) != 4 {
			t.Errorf("LeaseSet has %d leases, want two from each serving router", len(ls.Leases))
		}
		c := w.dial(client, server, 7)
		defer c.Close()
		if err := checkEcho(c, "hello\n"); err != nil {
			t.Fatal(err)
		}
	})
}

// TestHostingAgain checks that a closed Destination leaves no router session or goroutine behind,
// and that it issues newer LeaseSets when it is reopened with the same keys.
func TestHostingAgain(t *testing.T) {
	inHosting(t, embedded.Config{}, onelease.HostingConfig{MaxPerOwner: 1}, func(w *hostingFixture) {
		time.Sleep(time.Minute) // until the dates of a previous run's LeaseSets no longer matter
		keys, err := i2p.GenerateKeys()
		if err != nil {
			t.Fatal(err)
		}
		client := w.open(onelease.Opening{Owner: "other"})
		time.Sleep(10 * time.Second) // wait until both of its routers are ready
		synctest.Wait()
		before := runtime.NumGoroutine()
		var last *i2p.LeaseSet2
		for range 3 {
			d := w.open(onelease.Opening{Keys: keys, Publish: true})
			serveEcho(t, d, 7)
			for ls := w.untilPublished(d); ; ls = w.untilPublished(d) {
				if last == nil || ls.Published.After(last.Published) {
					last = ls
					break
				}
				time.Sleep(time.Second)
			}
			if _, err := w.tryOpen(onelease.Opening{Keys: keys, Owner: "other"}); !errors.Is(err, onelease.ErrHosted) {
				t.Errorf("second Open with the same keys = %v, want ErrHosted", err)
			}
			if _, err := w.tryOpen(onelease.Opening{}); !errors.Is(err, onelease.ErrQuota) {
				t.Errorf("second Open by the same owner = %v, want ErrQuota", err)
			}
			c := w.dial(client, d, 7)
			if err := checkEcho(c, "hello\n"); err != nil {
				t.Fatal(err)
			}
			c.Close()
			time.Sleep(2 * time.Second) // let both ends see the close; see docs/sam-protocol.md
			if err := d.Close(); err != nil {
				t.Error(err)
			}
			<-d.Done()
			time.Sleep(2 * time.Second)
			for _, name := range []string{"member-1", "member-2", "publisher"} {
				if _, ok := w.network.Router(name).Session(keys.Destination.Hash()); ok {
					t.Errorf("%s still has a session after Close", name)
				}
			}
		}
		left := runtime.NumGoroutine()
		for range 60 { // the client's goroutines come and go, but leaked ones would stay
			if synctest.Wait(); left > before {
				time.Sleep(500 * time.Millisecond)
				left = runtime.NumGoroutine()
			}
		}
		if left > before {
			t.Errorf("%d goroutines after Close, want at most %d", left, before)
		}
		if n := w.hosting.Destinations(); n != 1 {
			t.Errorf("Destinations() = %d, want 1", n)
		}
	})
}

// TestHostingOpenFails checks that a failed or canceled Open leaves nothing behind.
func TestHostingOpenFails(t *testing.T) {
	inHosting(t, embedded.Config{Profile: simnet.I2PD245}, onelease.HostingConfig{Max: 1}, func(w *hostingFixture) {
		ctx, cancel := context.WithTimeout(w.t.Context(), 100*time.Millisecond)
		defer cancel()
		if _, err := w.hosting.Open(ctx, onelease.Opening{}); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Open with a short deadline = %v, want DeadlineExceeded", err)
		}
		began := time.Now()
		if _, err := w.tryOpen(onelease.Opening{Keys: offlineKeys(t)}); !errors.Is(err, onelease.ErrRefused) {
			t.Errorf("Open with offline keys on i2pd = %v, want ErrRefused", err)
		}
		if took := time.Since(began); took > 2*time.Second {
			t.Errorf("refusal took %v, want at most 2s", took)
		}
		if n := w.hosting.Destinations(); n != 0 {
			t.Errorf("Destinations() = %d, want 0", n)
		}
		done := make(chan error)
		go func() {
			_, err := w.tryOpen(onelease.Opening{})
			done <- err
		}()
		synctest.Wait()
		w.hosting.Close()
		if err := <-done; !errors.Is(err, net.ErrClosed) {
			t.Errorf("Open interrupted by Close = %v, want ErrClosed", err)
		}
		if _, err := w.tryOpen(onelease.Opening{}); !errors.Is(err, net.ErrClosed) {
			t.Errorf("Open after Close = %v, want ErrClosed", err)
		}
	})
}

// A hostingFixture is an embedded network with a Hosting on it.
type hostingFixture struct {
	t       *testing.T
	network *embedded.Network
	hosting *onelease.Hosting
	log     logBuffer // must not name any Destination above debug level

	mu     sync.Mutex
	opened []i2p.Destination
}

// inHosting runs test in a synctest bubble, which fails if any goroutine is left behind.
func inHosting(t *testing.T, network embedded.Config, cfg onelease.HostingConfig, test func(w *hostingFixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &hostingFixture{t: t, network: embedded.Start(network)}
		defer w.network.Close()
		cfg.Routers = append(w.network.Routers(), cfg.Routers...)
		cfg.Logger = slog.New(slog.NewTextHandler(&w.log, &slog.HandlerOptions{Level: slog.LevelDebug}))
		var err error
		w.hosting, err = onelease.NewHosting(cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { w.log.KeepsQuiet(t, w.opened...) }() // runs after Close, when the log is complete
		defer w.hosting.Close()
		test(w)
	})
}

// open opens a Destination within a minute.
func (w *hostingFixture) open(o onelease.Opening) *onelease.Hosted {
	w.t.Helper()
	d, err := w.tryOpen(o)
	if err != nil {
		w.t.Fatalf("%v\n%s", err, w.log.tail())
	}
	return d
}

func (w *hostingFixture) tryOpen(o onelease.Opening) (*onelease.Hosted, error) {
	ctx, cancel := context.WithTimeout(w.t.Context(), time.Minute)
	defer cancel()
	d, err := w.hosting.Open(ctx, o)
	if err == nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.opened = append(w.opened, d.Keys().Destination)
	}
	return d, err
}

// serveEcho makes d echo streams on port until d is closed.
func serveEcho(t *testing.T, d *onelease.Hosted, port uint16) {
	t.Helper()
	ln, err := d.Host().Listen(port)
	if err != nil {
		t.Fatal(err)
	}
	go echoOn(ln)
}

// untilPublished waits until d is in the netDB and returns its LeaseSet.
func (w *hostingFixture) untilPublished(d *onelease.Hosted) *i2p.LeaseSet2 {
	w.t.Helper()
	for began := time.Now(); time.Since(began) < 2*time.Minute; time.Sleep(50 * time.Millisecond) {
		raw, ok := w.network.Lookup(d.Keys().Destination.Hash())
		if !ok {
			continue
		}
		ls, _, err := i2p.ParseLeaseSet2(raw)
		if err == nil {
			err = ls.Verify()
		}
		if err != nil {
			w.t.Fatal(err)
		}
		return ls
	}
	w.t.Fatalf("timed out waiting for the LeaseSet to reach the netDB\n%s", w.log.tail())
	return nil
}

// checkEcho writes line to c and returns an error unless it is echoed back.
func checkEcho(c net.Conn, line string) error {
	c.SetDeadline(time.Now().Add(3 * time.Minute))
	if _, err := io.WriteString(c, line); err != nil {
		return err
	}
	got := make([]byte, len(line))
	if _, err := io.ReadFull(c, got); err != nil {
		return err
	}
	if string(got) != line {
		return fmt.Errorf("echo of %q = %q", line, got)
	}
	return nil
}

// dial opens a stream between two Destinations. It may take as long as a router caches a LeaseSet
// whose tunnels no longer exist.
func (w *hostingFixture) dial(from, to *onelease.Hosted, port uint16) net.Conn {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), 3*time.Minute)
	defer cancel()
	c, err := from.Host().DialContext(ctx, "i2p", fmt.Sprintf("%s:%d", to.Keys().Destination.Base32(), port))
	if err != nil {
		w.t.Fatalf("%v\n%s", err, w.log.tail())
	}
	return c
}
