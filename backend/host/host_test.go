package host

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync/atomic"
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
	"github.com/onelease/onelease/test/testkit/panictest"
)

func TestConfigIsChecked(t *testing.T) {
	keys, other := testkit.Keys(t), testkit.Keys(t)
	front := []Frontend{{Addr: "127.0.0.1:7656"}}
	expired := backendtest.NewCredentials(t, keys).Permit(-time.Hour)
	for _, c := range []struct {
		want string
		cfg  Config
	}{
		{"Frontends is empty", Config{}},
		{"neither Addr nor Dial", Config{Frontends: []Frontend{{Name: "x"}}}},
		{"duplicate name", Config{Frontends: append(front, front...)}},
		{"negative", Config{Frontends: front, HelloRate: -1}},
		{"without a Signer", Config{Frontends: front, Offline: &i2p.OfflineSignature{}}},
		{"choose one way to sign", Config{Frontends: front, Signer: keys, Credentials: backendtest.NewCredentials(t, keys)}},
		{"a Current", Config{Frontends: front, Streams: streaming.Config{Current: func() (*datagram.Origin, error) { return nil, nil }}}},
		{"delegation expires at", Config{Frontends: front, Destination: keys.Destination, Signer: expired.Signer, Offline: expired.Offline}},
		{"signer does not belong to", Config{Frontends: front, Destination: keys.Destination, Signer: other}},
	} {
		if _, err := NewHost(c.cfg); !errors.Is(err, backend.ErrConfig) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("NewHost = %v, want ErrConfig containing %q", err, c.want)
		}
	}
}

func TestAFrontendOfAnotherDestinationIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stranger := backendtest.NewFrontend(testkit.Keys(t).Destination)
		defer stranger.Close()
		r := newRig(t, 1, func(c *Config) {
			c.Frontends = append(c.Frontends, Frontend{Name: "stranger", Dial: stranger.Dial})
		})
		defer r.stop()
		conn := r.listen(backend.Raw, 0)
		s := r.host.Stats().Frontends
		if s[0].State != LinkUp || s[1].State != LinkRefused || !strings.Contains(s[1].Error, r.keys.Destination.Base32()) {
			t.Fatalf("frontends = %+v, want the first up and the second refused", s)
		}
		for range 20 {
			write(t, conn, i2p.NewAddr(testkit.Keys(t).Destination, 1), "x")
		}
		time.Sleep(minSearchTimeout) // virtual time
		if sent := r.sentBy(); len(sent[0]) != 20 {
			t.Errorf("%d packets went to the valid frontend, want 20", len(sent[0]))
		}
	})
}

func TestTheFirstFrontendDecidesTheDestination(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 2, func(c *Config) { c.Destination = i2p.Destination{} })
		defer r.stop()
		if r.host.Destination() != r.keys.Destination {
			t.Error("Host did not adopt the frontends' Destination")
		}
		for _, f := range r.host.Stats().Frontends {
			if f.State != LinkUp {
				t.Errorf("frontend = %+v, want LinkUp", f)
			}
		}
	})
}

func TestASignerOfAnotherDestinationIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, func(c *Config) { c.Destination, c.Signer = i2p.Destination{}, testkit.Keys(t) })
		defer r.stop()
		if s := r.host.Stats().Frontends[0]; s.State != LinkRefused || !strings.Contains(s.Error, "key file") {
			t.Errorf("frontend = %+v, want LinkRefused with an error about the key file", s)
		}
	})
}

func TestListenNeedsASigner(t *testing.T) {
	host, err := NewHost(Config{Frontends: []Frontend{{Addr: "127.0.0.1:1"}}})
	if err != nil {
		t.Fatal(err)
	}
	for kind, want := range map[backend.Kind]error{backend.Datagram: backend.ErrNoSigner, backend.Datagram2: backend.ErrNoSigner, backend.Raw: nil, backend.Datagram3: nil} {
		if _, err := host.ListenPacket(kind, 1); !errors.Is(err, want) {
			t.Errorf("ListenPacket(%v) = %v, want %v", kind, err, want)
		}
	}
}

func TestFrontendsComeBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, nil)
		defer r.stop()
		for _, loss := range losses {
			connects := r.host.Stats().Frontends[0].Connects
			loss.lose(r.frontends[0])
			time.Sleep(time.Minute)
			if s := r.host.Stats().Frontends[0]; s.State == LinkUp || s.Error == "" {
				t.Errorf("%s: frontend = %+v, want down with an error", loss.name, s)
			}
			r.frontends[0].Up()
			time.Sleep(maxRetryDelay * 3 / 2)
			if s := r.host.Stats().Frontends[0]; s.State != LinkUp || s.Connects != connects+1 {
				t.Errorf("%s: frontend after recovery = %+v, want up after one reconnect", loss.name, s)
			}
		}
	})
}

// countDials makes a Host count its dials of the first frontend in n.
func countDials(n *atomic.Int64) func(*Config) {
	return func(c *Config) {
		dial := c.Frontends[0].Dial
		c.Frontends[0].Dial = func(ctx context.Context) (net.Conn, error) { n.Add(1); return dial(ctx) }
	}
}

func TestRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var dialled atomic.Int64
		r := newRig(t, 1, countDials(&dialled))
		defer r.stop()
		r.frontends[0].Kill()
		time.Sleep(10 * time.Minute)
		// The delay averages 5 s, and lies between 2.5 s and 7.5 s.
		if n := dialled.Load(); n < 600/7.5 || n > 10+600/2.5 {
			t.Errorf("%d dials in 10 minutes, want 80 to 250", n)
		}
		r.frontends[0].Up()
		time.Sleep(maxRetryDelay * 3 / 2)
		// A successful connection resets the backoff.
		r.frontends[0].SessionDown()
		synctest.Wait()
		r.frontends[0].Up()
		time.Sleep(firstRetryDelay * 3 / 2)
		if s := r.host.Stats().Frontends[0]; s.State != LinkUp {
			t.Errorf("frontend after a brief outage = %+v, want LinkUp", s)
		}
	})
}

func TestARefusalIsRetriedRarely(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var dialled atomic.Int64
		count := countDials(&dialled)
		r := newRig(t, 1, func(c *Config) { count(c); c.Destination, c.Signer = testkit.Keys(t).Destination, nil })
		defer r.stop()
		time.Sleep(10 * time.Minute)
		if n := dialled.Load(); n < 600/45 || n > 1+600/15 {
			t.Errorf("%d dials of another Destination's frontend in 10 minutes, want 13 to 41", n)
		}
	})
}

// TestPacketsOfAnUncheckedFrontendAreDropped checks that packets are dropped if a frontend delivers
// them before its Destination is verified.
func TestPacketsOfAnUncheckedFrontendAreDropped(t *testing.T) {
	host, err := NewHost(Config{Frontends: []Frontend{{Addr: "127.0.0.1:1"}}})
	if err != nil {
		t.Fatal(err)
	}
	conn, err := host.ListenPacket(backend.Raw, 0)
	if err != nil {
		t.Fatal(err)
	}
	frontendsOf(host).conns[0].receive(sam.Packet{Protocol: 18, Data: []byte("x")})
	conn.SetReadDeadline(time.Now())
	if _, _, err := conn.ReadFrom(nil); !errors.Is(err, os.ErrDeadlineExceeded) || host.Stats().Unclaimed != 1 {
		t.Errorf("ReadFrom = %v, stats = %+v; want a timeout and 1 unclaimed packet", err, host.Stats())
	}
}

func TestAQuietFrontendStaysUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, nil)
		defer r.stop()
		time.Sleep(time.Hour)
		if s := r.host.Stats().Frontends[0]; s.State != LinkUp || s.Connects != 1 {
			t.Errorf("frontend = %+v, want up on its first connection", s)
		}
	})
}

func TestDatagram2OverTheSendersHash(t *testing.T) {
	for _, accept := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 1, func(c *Config) { c.SenderTarget = accept })
			defer r.stop()
			conn := r.listen(backend.Datagram2, 7)
			remote := r.remote()
			asI2PD := backendtest.NewRemote(t, remote.Destination)
			asI2PD.Keys = remote.Keys // from remote, signed for remote
			r.frontends[0].Deliver(asI2PD.Datagram2(7, "x"))
			synctest.Wait()
			if s := r.host.Stats(); (s.Invalid == 0) != accept {
				t.Errorf("SenderTarget %v: stats = %+v, want the datagram valid only with SenderTarget", accept, s)
			}
			if accept {
				read(t, conn)
			}
		})
	}
}

func TestRun(t *testing.T) {
	failed := errors.New("service has failed")
	for _, c := range []struct {
		name   string
		serve  backend.ServiceFunc
		cancel bool // whether ctx is canceled
		want   error
	}{
		{"done", func(context.Context, backend.Node) error { return nil }, false, nil},
		{"failed", func(context.Context, backend.Node) error { return failed }, false, failed},
		{"canceled", func(ctx context.Context, _ backend.Node) error { <-ctx.Done(); return failed }, true, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				keys := testkit.Keys(t)
				f := backendtest.NewFrontend(keys.Destination)
				defer f.Close()
				host, err := NewHost(Config{Frontends: []Frontend{{Name: "f", Dial: f.Dial}}, Logger: slog.New(slog.DiscardHandler)})
				if err != nil {
					t.Fatal(err)
				}
				ctx, cancel := context.WithCancel(t.Context())
				if c.cancel {
					time.AfterFunc(time.Second, cancel)
				}
				defer cancel()
				err = Run(ctx, host, backend.ServiceFunc(func(ctx context.Context, node backend.Node) error {
					if node.Destination() != keys.Destination || node.Logger() == nil {
						t.Error("service started before the node was ready")
					}
					return c.serve(ctx, node)
				}))
				if !errors.Is(err, c.want) || (c.want == nil && err != nil) {
					t.Errorf("Run = %v, want %v", err, c.want)
				}
				if err := host.Run(t.Context()); err == nil {
					t.Error("second Run succeeded, want an error")
				}
			})
		})
	}
}

func TestRunEndsWhileNoFrontendIsUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		host, err := NewHost(Config{
			Frontends: []Frontend{{Name: "f", Dial: func(context.Context) (net.Conn, error) { return nil, errors.New("no") }}},
			Logger:    slog.New(slog.DiscardHandler),
		})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		err = Run(ctx, host, backend.ServiceFunc(func(context.Context, backend.Node) error {
			t.Error("service started although no frontend is up")
			return nil
		}))
		if err != nil {
			t.Errorf("Run = %v, want nil", err)
		}
	})
}

func TestAddr(t *testing.T) {
	keys := testkit.Keys(t)
	a := i2p.NewAddr(keys.Destination, 80)
	got, err := i2p.ParseAddr(a.String())
	if err != nil || got.Hash != a.Hash || got.Port != 80 || !got.Destination.IsZero() {
		t.Errorf("ParseAddr(%q) = %v, %v; want the hash and port only", a, got, err)
	}
	if got, err := i2p.ParseAddr(keys.Destination.Base32()); err != nil || got.Port != 0 {
		t.Errorf("ParseAddr without a port = %v, %v; want port 0", got, err)
	}
	for _, s := range []string{"", "x:1", keys.Destination.Base32() + ":70000", keys.Destination.Base32() + ":"} {
		if got, err := i2p.ParseAddr(s); err == nil {
			t.Errorf("ParseAddr(%q) = %v, want an error", s, got)
		}
	}
}

func TestLookup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, nil)
		defer r.stop()
		remote := r.remote()
		r.frontends[0].Name("some.i2p", remote.Destination)
		if d, err := r.host.Lookup(t.Context(), "some.i2p"); err != nil || d != remote.Destination {
			t.Errorf("Lookup = %v, %v; want %v", d, err, remote.Destination)
		}
		if _, err := r.host.Lookup(t.Context(), "none.i2p"); !errors.Is(err, sam.ResultKeyNotFound) {
			t.Errorf("Lookup of an unknown name = %v, want ResultKeyNotFound", err)
		}
	})
}

// A panickingSigner panics once each time it is armed.
type panickingSigner struct {
	i2p.Signer
	armed atomic.Bool
}

func (s *panickingSigner) Sign(message []byte) ([]byte, error) {
	if s.armed.Swap(false) {
		panic(panictest.OnPurpose)
	}
	return s.Signer.Sign(message)
}

// TestFaultsAreContained checks that a panic affects only one packet or action, and that the Host
// keeps serving that peer and all others.
func TestFaultsAreContained(t *testing.T) {
	for name, cause := range map[string]func(r *streamRig, signer *panickingSigner){
		"a stream is opened": func(r *streamRig, signer *panickingSigner) {
			go r.net.NewRemote(0, false).Stack.Dial(r.t.Context(), streaming.NewRemote(r.keys.Destination), 0, 80)
		},
		"a datagram is delivered": func(r *streamRig, signer *panickingSigner) {
			signer.armed.Store(false)
			stop, err := r.host.Tap(Match{Kind: backend.Raw, Protocol: 200}, func(Message) { panic(panictest.OnPurpose) })
			if err != nil {
				r.t.Fatal(err)
			}
			defer stop()
			packet := r.remote().Datagram(7, "here")
			packet.Protocol = 200
			r.frontends[0].Deliver(packet)
			synctest.Wait()
		},
		"a datagram gets an ack": func(r *streamRig, signer *panickingSigner) { r.deliverFrom(0, r.remote()) },
		"a frontend is lost": func(r *streamRig, signer *panickingSigner) {
			signer.armed.Store(false)
			r.open(r.net.NewRemote(0, false), 81)
			time.Sleep(backendtest.SessionAge)
			signer.armed.Store(true)
			r.frontends[0].Kill()
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				signer := new(panickingSigner)
				r := newStreamRig(t, 2, func(c *Config) {
					signer.Signer, c.Signer = c.Signer, signer
				})
				defer r.stop()
				r.listen(backend.Datagram, 7)
				ln, err := r.host.Listen(80)
				if err != nil {
					t.Fatal(err)
				}
				signer.armed.Store(true)
				cause(r, signer)
				time.Sleep(time.Second)
				if s := r.host.Stats(); s.Faults+s.Streams.Faults != 1 {
					t.Errorf("%d Host faults and %d stream faults, want 1 in total", s.Faults, s.Streams.Faults)
				}
				ln.Close()
				r.open(r.net.NewRemote(1, false), 80)
			})
		})
	}
}
