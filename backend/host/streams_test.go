package host

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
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

// A streamRig is a rig whose peers have streams.
type streamRig struct {
	*rig
	net *backendtest.Net
}

func newStreamRig(t *testing.T, n int, change func(*Config)) *streamRig {
	t.Helper()
	return newRig(t, n, change).withNet()
}

// withNet adds a network of peers with streams to r.
func (r *rig) withNet() *streamRig {
	s := &streamRig{r, backendtest.NewNet(r.t, r.frontends)}
	stop := r.stop
	r.stop = func() {
		s.net.Close()
		stop()
	}
	return s
}

// seeded returns n deterministic pseudorandom bytes.
func seeded(n int) []byte {
	b := make([]byte, n)
	rand.NewChaCha8(sha256.Sum256([]byte("seed"))).Read(b)
	return b
}

// transfer writes want slowly, in small pieces. It returns the data read at the other end and the
// longest pause between two reads.
func transfer(from io.Writer, to io.Reader, want []byte) (got []byte, gap time.Duration) {
	go func() {
		for at := 0; at < len(want); at += 4096 {
			from.Write(want[at:min(at+4096, len(want))])
			time.Sleep(20 * time.Millisecond)
		}
	}()
	last := time.Now()
	buffer := make([]byte, 8192)
	for len(got) < len(want) {
		n, err := to.Read(buffer)
		gap, last = max(gap, time.Since(last)), time.Now()
		got = append(got, buffer[:n]...)
		if err != nil {
			break
		}
	}
	return got, gap
}

// transfers maps each direction of a stream to its writing and reading ends.
var transfers = map[string]func(near, far net.Conn) (io.Writer, io.Reader){
	"download": func(near, far net.Conn) (io.Writer, io.Reader) { return near, far },
	"upload":   func(near, far net.Conn) (io.Writer, io.Reader) { return far, near },
}

// dial opens a stream from remote to a port of r's Destination.
func (r *streamRig) dial(remote *backendtest.StreamRemote, port uint16) net.Conn {
	r.t.Helper()
	conn, err := remote.Stack.Dial(r.t.Context(), streaming.NewRemote(r.keys.Destination), 0, port)
	if err != nil {
		r.t.Fatal(err)
	}
	return conn
}

// open opens a stream from remote and returns both ends.
func (r *streamRig) open(remote *backendtest.StreamRemote, port uint16) (near, far net.Conn) {
	r.t.Helper()
	accepted := make(chan net.Conn, 1)
	ln, err := r.host.Listen(port)
	if err != nil {
		r.t.Fatal(err)
	}
	defer ln.Close()
	go func() {
		if c, err := ln.Accept(); err == nil {
			accepted <- c
		}
	}()
	far = r.dial(remote, port)
	return <-accepted, far
}

// TestStreamsFollowTheNewerFrontend checks that when a peer sends through two frontends, replies
// use the more recent one.
func TestStreamsFollowTheNewerFrontend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newStreamRig(t, 2, nil)
		defer r.stop()
		remote := r.net.NewRemote(0, false)
		near, far := r.open(remote, 80)
		for i := range 6 {
			time.Sleep(settleDuration)
			remote.Use(i % 2)
			want := seeded(20_000)
			if got, gap := transfer(far, near, want); !bytes.Equal(got, want) || gap > time.Second {
				t.Fatalf("through frontend %d: received %d bytes with a stall of %v, want all with at most 1s", i%2, len(got), gap)
			}
			before := r.host.Stats().Frontends[i%2].Out
			near.Write([]byte("x"))
			io.ReadFull(far, make([]byte, 1))
			if s := r.host.Stats(); s.Frontends[i%2].Out == before || s.Moved != uint64(i) || s.Streams.Accepted != 1 {
				t.Errorf("through frontend %d: stats = %+v, want the reply there, on the same stream", i%2, s)
			}
		}
	})
}

// TestRequestWithinTheSYN imitates Java I2P's HTTP proxy, which sends the request in the SYN with
// the receiver's hash in the NACK field. It checks that an immediate response is carried in the SYN
// reply.
func TestRequestWithinTheSYN(t *testing.T) {
	for name, change := range map[string]func(*testing.T, *Config){
		"own keys": func(*testing.T, *Config) {},
		"transient keys": func(t *testing.T, c *Config) {
			var credentials *backendtest.Credentials
			withCredentials(&credentials, t)(c)
			credentials.Permit(time.Hour)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, 1, func(c *Config) { change(t, c) })
				defer r.stop()
				ln, err := r.host.Listen(80)
				if err != nil {
					t.Fatal(err)
				}
				remote, hash := r.remote(), r.keys.Destination.Hash()
				syn := streaming.Packet{
					ReceiveID: 7, NACKs: hash[:], Flags: streaming.FlagSync | streaming.FlagFrom | streaming.FlagNoAck, Payload: []byte("GET"),
				}
				b, err := syn.AppendSigned(nil, &datagram.Origin{Destination: remote.Destination, Signer: remote.Keys})
				if err != nil {
					t.Fatal(err)
				}
				r.frontends[0].Deliver(sam.Packet{ToPort: 80, Protocol: ProtocolStreaming, Data: b})
				conn, err := ln.Accept()
				if err != nil {
					t.Fatal(err)
				}
				response := seeded(1000)
				conn.Write(response)
				time.Sleep(100 * time.Millisecond)
				var reply streaming.Packet
				if sent := r.frontends[0].Sent(); len(sent) == 0 || reply.Parse(sent[0].Data) != nil {
					t.Fatalf("sent %d packets, want a SYN reply first", len(sent))
				}
				if n := len(reply.Payload); reply.Flags&streaming.FlagSync == 0 || !bytes.Equal(response, reply.Payload) {
					t.Errorf("SYN reply has flags %b and %d bytes of payload, want SYN and the response", reply.Flags, n)
				}
			})
		})
	}
}

// TestStreamsEndWithTheHost checks that a stopping Host resets its streams before it disconnects
// from the frontends.
func TestStreamsEndWithTheHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, nil)
		network := backendtest.NewNet(t, r.frontends)
		s := &streamRig{r, network}
		_, far := s.open(network.NewRemote(0, false), 80)
		ln, err := r.host.Listen(81)
		if err != nil {
			t.Fatal(err)
		}
		r.stop()
		if _, err := far.Read(make([]byte, 1)); !errors.Is(err, streaming.ErrReset) {
			t.Errorf("peer's Read after the Host stopped = %v, want ErrReset", err)
		}
		network.Close()
		if _, err := ln.Accept(); !errors.Is(err, net.ErrClosed) {
			t.Errorf("Accept after the Host stopped = %v, want ErrClosed", err)
		}
		if _, err := r.host.Listen(82); !errors.Is(err, net.ErrClosed) {
			t.Errorf("Listen after the Host stopped = %v, want ErrClosed", err)
		}
		if _, err := r.host.DialContext(context.Background(), "", r.keys.Destination.Base64()); !errors.Is(err, net.ErrClosed) {
			t.Errorf("DialContext after the Host stopped = %v, want ErrClosed", err)
		}
	})
}

func TestStreamsNeedASigner(t *testing.T) {
	host, err := NewHost(Config{Frontends: []Frontend{{Addr: "x"}}, Destination: testkit.Keys(t).Destination})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := host.Listen(1); !errors.Is(err, backend.ErrNoSigner) {
		t.Errorf("Listen without a signer = %v, want ErrNoSigner", err)
	}
	if _, err := host.DialContext(t.Context(), "", "x.i2p"); !errors.Is(err, backend.ErrNoSigner) {
		t.Errorf("DialContext without a signer = %v, want ErrNoSigner", err)
	}
	host, err = NewHost(Config{Frontends: []Frontend{{Addr: "x"}}, Signer: testkit.Keys(t)})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := host.Listen(1); !errors.Is(err, backend.ErrNoFrontend) {
		t.Errorf("Listen before the Destination is known = %v, want ErrNoFrontend", err)
	}
	cfg := Config{Frontends: []Frontend{{Addr: "x"}}, Streams: streaming.Config{Link: streamLink{Host: host}}}
	if _, err := NewHost(cfg); !errors.Is(err, backend.ErrConfig) {
		t.Errorf("NewHost with Streams.Link set = %v, want ErrConfig", err)
	}
}

// TestPeersWithStreamsAreNotForgotten checks that the frontend of a peer with an idle stream is
// remembered, so that the peer stays reachable.
func TestPeersWithStreamsAreNotForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newStreamRig(t, 2, func(c *Config) { c.RemoteIdle = 2 * time.Minute })
		defer r.stop()
		near, _ := r.open(r.net.NewRemote(1, false), 80)
		time.Sleep(9 * time.Minute)
		if s := r.host.Stats(); s.Remotes != 1 || s.Frontends[1].Remotes != 1 {
			t.Errorf("stats = %+v, want the peer still on frontend 1", s)
		}
		near.(*streaming.Stream).Reset()
		time.Sleep(5 * time.Minute)
		if s := r.host.Stats(); s.Remotes != 0 {
			t.Errorf("%d peers after the last stream closed, want 0", s.Remotes)
		}
	})
}

// greet makes remote accept streams on port and write "hello" to each.
func greet(t *testing.T, remote *backendtest.StreamRemote, port uint16) {
	t.Helper()
	ln, err := remote.Stack.Listen(port)
	if err != nil {
		t.Fatal(err)
	}
	go func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			io.WriteString(c, "hello")
			c.Close()
		}
	}()
}

func TestDialByName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newStreamRig(t, 2, nil)
		defer r.stop()
		remote := r.net.NewRemote(1, false)
		greet(t, remote, 80)
		greet(t, remote, 0)
		b32, b64 := remote.Destination.Base32(), remote.Destination.Base64()
		r.frontends[1].Name("peer.i2p", remote.Destination) // the first frontend cannot resolve it
		for _, c := range []struct{ network, address string }{
			{"", "peer.i2p:80"}, {"i2p", b32 + ":80"}, {"tcp", b64 + ":80"}, {"", b32}, {"", strings.ToUpper(b32) + ":80"},
			{"", (&backend.Addr{Hash: remote.Destination.Hash(), Port: 80}).String()},
		} {
			conn, err := r.host.DialContext(t.Context(), c.network, c.address)
			if err != nil {
				t.Errorf("DialContext(%q, %.20q): %v", c.network, c.address, err)
				continue
			}
			if b, err := io.ReadAll(conn); err != nil || string(b) != "hello" {
				t.Errorf("DialContext(%q, %.20q): read %q, %v; want hello", c.network, c.address, b, err)
			}
			conn.Close()
		}
	})
}

func TestDialFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newStreamRig(t, 2, nil)
		defer r.stop()
		remote := r.net.NewRemote(1, false)
		r.frontends[0].Name("closed.i2p", remote.Destination)
		gone := testkit.Keys(t).Destination
		other := testkit.Keys(t).Destination
		r.frontends[0].Name(other.Base32(), remote.Destination)
		for address, want := range map[string]error{
			"closed.i2p:80":                streaming.ErrRefused,
			"unknown.i2p:80":               sam.ResultKeyNotFound,
			gone.Base64() + ":80":          sam.ResultKeyNotFound,
			other.Base32():                 i2p.ErrInvalid, // resolves to a different Destination
			"peer.i2p:70000":               i2p.ErrInvalid,
			"x.b32.i2p":                    i2p.ErrInvalid,
			gone.Base64()[:520]:            i2p.ErrTruncated,
			strings.Repeat("a", 520):       i2p.ErrInvalid,
			strings.Repeat("a", 56) + ":1": sam.ResultKeyNotFound, // an unusual but valid host name
		} {
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			_, err := r.host.DialContext(ctx, "", address)
			cancel()
			var op *net.OpError
			if !errors.Is(err, want) || !errors.As(err, &op) {
				t.Errorf("DialContext(%.30q) = %v, want a net.OpError wrapping %v", address, err, want)
			}
		}
		for address, isDown := range map[string]bool{gone.Base32(): true, "unknown.i2p": false} {
			_, err := r.host.DialContext(t.Context(), "", address)
			text := "dial i2p: " + address + ": site not found: it is down, or not yet published"
			if got := err != nil && err.Error() == text; got != isDown {
				t.Errorf("DialContext(%q) = %v, want it to report a site that is down = %t", address, err, isDown)
			}
		}
		if _, err := r.host.DialContext(t.Context(), "udp", "x.i2p"); !errors.As(err, new(net.UnknownNetworkError)) {
			t.Errorf("DialContext on network udp = %v, want UnknownNetworkError", err)
		}
	})
}

func TestDialWaitsForAFrontend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newStreamRig(t, 1, nil)
		defer r.stop()
		remote := r.net.NewRemote(0, false)
		greet(t, remote, 80)
		r.frontends[0].Name("peer.i2p", remote.Destination)
		r.frontends[0].Kill()
		synctest.Wait()
		start := time.Now()
		if _, err := r.host.DialContext(t.Context(), "", "peer.i2p:80"); !errors.Is(err, context.DeadlineExceeded) || time.Since(start) != dialTimeout {
			t.Errorf("DialContext without a frontend = %v after %v, want DeadlineExceeded after %v", err, time.Since(start), dialTimeout)
		}
		time.AfterFunc(10*time.Second, r.frontends[0].Up)
		conn, err := r.host.DialContext(t.Context(), "", "peer.i2p:80")
		if err != nil {
			t.Fatal(err)
		}
		conn.Close()
	})
}

func TestHTTP(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newStreamRig(t, 2, nil)
		defer r.stop()
		body := string(seeded(300_000))
		server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			sent, _ := io.ReadAll(r.Body)
			io.WriteString(w, body+string(sent))
		})}
		defer server.Close()
		remote := r.net.NewRemote(1, false)
		r.frontends[0].Name("peer.i2p", remote.Destination)
		near, err := r.host.Listen(80)
		if err != nil {
			t.Fatal(err)
		}
		far, err := remote.Stack.Listen(80)
		if err != nil {
			t.Fatal(err)
		}
		go server.Serve(near)
		go server.Serve(far)
		for name, dial := range map[string]func(context.Context, string, string) (net.Conn, error){
			"client": r.host.DialContext,
			"server": func(ctx context.Context, _, _ string) (net.Conn, error) {
				return remote.Stack.Dial(ctx, streaming.NewRemote(r.keys.Destination), 0, 80)
			},
		} {
			transport := &http.Transport{DialContext: dial}
			client := http.Client{Transport: transport}
			response, err := client.Post("http://peer.i2p/", "text/plain", strings.NewReader("and this"))
			if err != nil {
				t.Fatalf("as %s: %v", name, err)
			}
			got, err := io.ReadAll(response.Body)
			response.Body.Close()
			if err != nil || string(got) != body+"and this" {
				t.Errorf("as %s: response has %d bytes, %v; want the body followed by the request's", name, len(got), err)
			}
			transport.CloseIdleConnections()
		}
	})
}
