package host

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/backendtest"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/test/testkit"
)

// withCredentials configures a rig to sign with Credentials instead of its keys.
func withCredentials(credentials **backendtest.Credentials, t testing.TB) func(*Config) {
	return func(c *Config) {
		*credentials = backendtest.NewCredentials(t, c.Signer.(*i2p.Keys))
		c.Signer, c.Credentials = nil, *credentials
	}
}

// wantNoSigner fails the test unless err is ErrNoSigner and contains text.
func wantNoSigner(t *testing.T, err error, text string) {
	t.Helper()
	if !errors.Is(err, backend.ErrNoSigner) || !strings.Contains(err.Error(), text) {
		t.Errorf("error = %v, want ErrNoSigner containing %q", err, text)
	}
}

func TestHostWaitsForItsFirstPermission(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c *backendtest.Credentials
		r := newStreamRig(t, 1, withCredentials(&c, t))
		defer r.stop()
		remote := r.net.NewRemote(0, false)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err := r.host.WaitReady(ctx)
		wantNoSigner(t, err, "no delegation from the balancers yet")
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("WaitReady = %v, want DeadlineExceeded", err)
		}
		_, err = r.host.DialContext(t.Context(), "", remote.Destination.Base64())
		wantNoSigner(t, err, "no delegation from the balancers yet")
		_, err = r.listen(backend.Datagram2, 7).WriteTo([]byte("x"), i2p.NewAddr(remote.Destination, 1))
		wantNoSigner(t, err, "no delegation from the balancers yet")
		if s := r.host.Stats(); s.Unsigned != 2 || !s.SignsUntil.IsZero() {
			t.Errorf("Unsigned = %d, SignsUntil = %v; want 2 and the zero time", s.Unsigned, s.SignsUntil)
		}

		expiry := time.Now().Add(25 * time.Hour)
		time.AfterFunc(time.Hour, func() { c.Permit(24 * time.Hour) })
		if err := r.host.WaitReady(t.Context()); err != nil {
			t.Error(err)
		}
		if s := r.host.Stats(); !s.SignsUntil.Equal(expiry) {
			t.Errorf("SignsUntil = %v, want %v", s.SignsUntil, expiry)
		}
		r.open(remote, 80)
	})
}

// TestListenBeforeThePermission checks that Listen works before the first delegation arrives, and
// that streams opened by peers in the meantime succeed when they retry.
func TestListenBeforeThePermission(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c *backendtest.Credentials
		r := newStreamRig(t, 1, withCredentials(&c, t))
		defer r.stop()
		remote := r.net.NewRemote(0, false)
		time.AfterFunc(10*time.Second, func() { c.Permit(time.Hour) })
		began := time.Now()
		r.open(remote, 80)
		if took := time.Since(began); took < 10*time.Second {
			t.Errorf("stream opened after %v, before the delegation arrived at 10s", took)
		}
		if s := r.host.Stats(); s.Unsigned == 0 || s.Streams.Accepted != 1 {
			t.Errorf("Unsigned = %d, Accepted = %d; want some and 1", s.Unsigned, s.Streams.Accepted)
		}
	})
}

func TestDatagramsTakeTheNewestPermission(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c *backendtest.Credentials
		r := newRig(t, 1, withCredentials(&c, t))
		defer r.stop()
		conn, remote := r.listen(backend.Datagram2, 7), r.remote()
		for range 3 {
			o := c.Permit(time.Hour)
			write(t, conn, i2p.NewAddr(remote.Destination, 1), "x")
			sent := r.sentBy()[0]
			if got := remote.Open(sent[0]); got != "x" {
				t.Errorf("payload = %q, want x", got)
			}
			d, err := datagram.ParseDatagram2(sent[0].Data)
			if err != nil || !bytes.Equal(d.Offline.Key.Key, o.Offline.Key.Key) {
				t.Errorf("datagram's offline signature = %v, %v; want the newest delegation", d.Offline, err)
			}
		}
	})
}

func TestExpiredPermissionSignsNothingNew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c *backendtest.Credentials
		r := newStreamRig(t, 1, withCredentials(&c, t))
		defer r.stop()
		remote := r.net.NewRemote(0, false)
		o := c.Permit(time.Hour)
		conn := r.listen(backend.Datagram2, 7)
		near, far := r.open(remote, 80)
		time.Sleep(59*time.Minute + time.Second) // peers' clocks may be ahead
		before := r.host.Stats().Unsigned
		_, err := conn.WriteTo([]byte("x"), i2p.NewAddr(remote.Destination, 1))
		wantNoSigner(t, err, o.Offline.Expires.UTC().Format(time.RFC3339))
		if !errors.Is(err, datagram.ErrExpired) {
			t.Errorf("WriteTo = %v, want ErrExpired", err)
		}
		_, err = r.host.DialContext(t.Context(), "", remote.Destination.Base64())
		wantNoSigner(t, err, "no newer one")
		if s := r.host.Stats(); s.Unsigned != before+2 || !s.SignsUntil.Equal(o.Offline.Expires) {
			t.Errorf("Unsigned = %d, SignsUntil = %v; want %d, %v", s.Unsigned, s.SignsUntil, before+2, o.Offline.Expires)
		}
		want := seeded(50_000) // open streams keep working
		if got, _ := transfer(near, far, want); !bytes.Equal(got, want) {
			t.Errorf("received %d bytes, want the %d sent", len(got), len(want))
		}
		c.Permit(time.Hour)
		write(t, conn, i2p.NewAddr(remote.Destination, 1), "x")
	})
}

func TestUselessPermissions(t *testing.T) {
	other, keys := testkit.Keys(t), testkit.Keys(t)
	valid := backendtest.NewCredentials(t, keys).Permit(time.Hour)
	foreign := backendtest.NewCredentials(t, other).Permit(time.Hour)
	for name, c := range map[string]struct {
		origin  *datagram.Origin
		wantErr error
	}{
		"for another Destination":      {foreign, ErrMismatch},
		"signed by another master key": {&datagram.Origin{Destination: keys.Destination, Signer: foreign.Signer, Offline: foreign.Offline}, i2p.ErrSignature},
		"another delegation's key":     {&datagram.Origin{Destination: keys.Destination, Signer: foreign.Signer, Offline: valid.Offline}, i2p.ErrSignature},
		"no offline signature":         {&datagram.Origin{Destination: keys.Destination, Signer: valid.Signer}, i2p.ErrSignature},
		"expired":                      {backendtest.NewCredentials(t, keys).Permit(-time.Hour), datagram.ErrExpired},
		"expires too soon":             {backendtest.NewCredentials(t, keys).Permit(10 * time.Second), datagram.ErrExpired},
	} {
		t.Run(name, func(t *testing.T) {
			credentials := backendtest.NewCredentials(t, keys)
			host, err := NewHost(Config{Frontends: []Frontend{{Addr: "x"}}, Destination: keys.Destination, Credentials: credentials,
				Logger: slog.New(slog.DiscardHandler)})
			if err != nil {
				t.Fatal(err)
			}
			credentials.Set(c.origin)
			_, err = host.DialContext(t.Context(), "", other.Destination.Base64())
			if !errors.Is(err, backend.ErrNoSigner) || !errors.Is(err, c.wantErr) {
				t.Errorf("DialContext = %v, want ErrNoSigner and %v", err, c.wantErr)
			}
			credentials.Set(valid)
			if err := host.checkSigner(); err != nil {
				t.Errorf("checkSigner with a valid delegation = %v, want nil", err)
			}
		})
	}
}

// TestTransientKeysSignNoDatagram checks that a transient key cannot sign the original Datagram
// format, which has no field for an offline signature.
func TestTransientKeysSignNoDatagram(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c *backendtest.Credentials
		r := newRig(t, 1, withCredentials(&c, t))
		defer r.stop()
		early, remote := r.listen(backend.Datagram, 7), r.remote()
		c.Permit(time.Hour)
		if _, err := early.WriteTo([]byte("x"), i2p.NewAddr(remote.Destination, 1)); !errors.Is(err, backend.ErrConfig) {
			t.Errorf("WriteTo = %v, want ErrConfig", err)
		}
		if _, err := r.host.ListenPacket(backend.Datagram, 8); !errors.Is(err, backend.ErrConfig) {
			t.Errorf("ListenPacket = %v, want ErrConfig", err)
		}
		c.Set(&datagram.Origin{Destination: r.keys.Destination, Signer: r.keys}) // the master key is handed over
		write(t, early, i2p.NewAddr(remote.Destination, 1), "x")
		if got := remote.Open(r.sentBy()[0][0]); got != "x" {
			t.Errorf("payload = %q, want x", got)
		}
	})
}

// TestPingOfATransientKeyMovesStreams checks that the peers of a lost frontend accept a ping signed
// by a transient key, even if the stream was opened with another key.
func TestPingOfATransientKeyMovesStreams(t *testing.T) {
	for name, direction := range transfers {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var c *backendtest.Credentials
				r := newStreamRig(t, 3, withCredentials(&c, t))
				defer r.stop()
				first := c.Permit(24 * time.Hour)
				near, far := r.open(r.net.NewRemote(0, false), 80)
				time.Sleep(backendtest.SessionAge + time.Second)
				second := c.Permit(24 * time.Hour)
				time.AfterFunc(time.Second, r.frontends[0].Kill)
				from, to := direction(near, far)
				want := seeded(1 << 20)
				got, gap := transfer(from, to, want)
				if !bytes.Equal(got, want) || gap > time.Second {
					t.Errorf("received %d of %d bytes with a stall of %v, want all with at most 1s", len(got), len(want), gap)
				}
				near.Close()
				far.Close()
				time.Sleep(5 * time.Second)
				if s := r.host.Stats(); s.Stalls.Resumed != 1 || s.Streams.Open != 0 || s.Unsigned != 0 {
					t.Errorf("stats = %+v, want 1 resumed stall, no open streams and nothing unsigned; keys %v, %v", s, first.Offline.Key, second.Offline.Key)
				}
			})
		})
	}
}

// TestPingHasTheNewestPermission checks that a ping uses the newest delegation, and is not sent
// without a valid one.
func TestPingHasTheNewestPermission(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c *backendtest.Credentials
		r := newRig(t, 2, withCredentials(&c, t))
		defer r.stop()
		r.listen(backend.Datagram2, 7)
		c.Permit(time.Hour)
		remote := r.remote()
		r.frontends[0].Deliver(remote.Datagram2(7, "here"))
		// The session is new at that point, so the ping is due at 60:03.
		time.Sleep(58 * time.Minute)
		r.frontends[0].Deliver(remote.Datagram2(7, "here"))
		synctest.Wait()
		r.frontends[0].Kill()
		time.Sleep(125 * time.Second)
		if n := len(r.pingsBy()[1]); n != 0 || r.host.Stats().Unsigned == 0 {
			t.Errorf("with an expired delegation: %d pings, %d unsigned; want 0 and some", n, r.host.Stats().Unsigned)
		}
		o := c.Permit(time.Hour)
		time.Sleep(10 * time.Second)
		pings := r.pingsBy()[1]
		if len(pings) == 0 {
			t.Fatal("no ping was sent after the delegation was renewed")
		}
		checkPing(t, pings[0], o)
	})
}

func checkPing(t *testing.T, ping sam.Packet, o *datagram.Origin) {
	t.Helper()
	var p streaming.Packet
	if err := p.Parse(ping.Data); err != nil {
		t.Fatal(err)
	}
	sender := datagram.NewSender(o.Destination)
	key, err := p.SigningKey(sender, time.Now())
	if err != nil || !bytes.Equal(key.Key, o.Offline.Key.Key) {
		t.Errorf("ping's signing key = %v, %v; want the newest transient key", key, err)
	}
	if err := p.Verify(sender, time.Now()); err != nil {
		t.Error(err)
	}
}

// TestCredentialsAllocateNothing checks that a transient key adds no allocations per datagram.
func TestCredentialsAllocateNothing(t *testing.T) {
	if raceEnabled {
		t.Skip("the race detector allocates")
	}
	keys := testkit.Keys(t)
	c := backendtest.NewCredentials(t, keys)
	c.Permit(time.Hour)
	host, err := NewHost(Config{Frontends: []Frontend{{Addr: "x"}}, Destination: keys.Destination, Credentials: c})
	if err != nil {
		t.Fatal(err)
	}
	s, to, b, payload := host.self.Load(), testkit.Keys(t).Destination.Hash(), make([]byte, 0, 4096), []byte("payload")
	got := testing.AllocsPerRun(100, func() {
		if _, err := s.encode(backend.Datagram2, b, payload, to); err != nil {
			t.Error(err)
		}
	})
	if got > 1 { // the signature
		t.Errorf("%v allocations per datagram, want at most 1", got)
	}
}

var _ Credentials = (*backendtest.Credentials)(nil)
