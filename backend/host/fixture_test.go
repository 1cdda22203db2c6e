package host

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/backendtest"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/test/testkit"
)

// A rig is a Host with in-memory frontends, inside a synctest bubble.
type rig struct {
	t         *testing.T
	keys      *i2p.Keys
	frontends []*backendtest.Frontend
	host      *Host
	stop      func()
}

// makeRig creates a Host with n frontends without starting it.
func makeRig(t *testing.T, n int, change func(*Config)) *rig {
	t.Helper()
	r := &rig{t: t, keys: testkit.Keys(t)}
	cfg := Config{Signer: r.keys, Destination: r.keys.Destination, Logger: slog.New(slog.DiscardHandler)}
	for i := range n {
		f := backendtest.NewFrontend(r.keys.Destination)
		r.frontends = append(r.frontends, f)
		cfg.Frontends = append(cfg.Frontends, Frontend{Name: fmt.Sprint("f", i), Dial: f.Dial})
	}
	if change != nil {
		change(&cfg)
	}
	host, err := NewHost(cfg)
	if err != nil {
		t.Fatal(err)
	}
	r.host = host
	r.stop = func() {
		for _, f := range r.frontends {
			f.Close()
		}
	}
	return r
}

// newRig starts a Host with n frontends, all of which are up on return.
func newRig(t *testing.T, n int, change func(*Config)) *rig {
	t.Helper()
	r := makeRig(t, n, change)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- r.host.Run(ctx) }()
	closeFrontends := r.stop
	r.stop = func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Run: %v", err)
		}
		synctest.Wait() // let the frontends read the Host's last messages
		closeFrontends()
	}
	synctest.Wait()
	return r
}

func (r *rig) listen(kind backend.Kind, port uint16) net.PacketConn {
	r.t.Helper()
	c, err := r.host.ListenPacket(kind, port)
	if err != nil {
		r.t.Fatal(err)
	}
	return c
}

// remote returns a new peer of the Host.
func (r *rig) remote() *backendtest.Remote {
	r.t.Helper()
	return backendtest.NewRemote(r.t, r.keys.Destination)
}

// deliverFrom delivers a datagram from a peer through frontend f.
func (r *rig) deliverFrom(f int, from *backendtest.Remote) {
	r.t.Helper()
	r.frontends[f].Deliver(from.Datagram(7, "here"))
	synctest.Wait()
}

// sentBy returns the packets sent through each frontend, excluding pings.
func (r *rig) sentBy() [][]sam.Packet {
	return r.collect(func(p sam.Packet) bool { return !isPing(p) && !isPlainPing(p) })
}

// pingsBy returns the migration and search pings sent through each frontend.
func (r *rig) pingsBy() [][]sam.Packet { return r.collect(isPing) }

func (r *rig) collect(want func(sam.Packet) bool) [][]sam.Packet {
	synctest.Wait()
	all := make([][]sam.Packet, len(r.frontends))
	for i, f := range r.frontends {
		for _, p := range f.Sent() {
			if want(p) {
				all[i] = append(all[i], p)
			}
		}
	}
	return all
}

// isPing reports whether p is the ping of a migration or a search.
func isPing(p sam.Packet) bool { return p.Protocol == helloProtocol && !isPlainPing(p) }

// isPlainPing reports whether p is an ack or a keep-alive: a ping without a token.
func isPlainPing(p sam.Packet) bool {
	var ping streaming.Packet
	return p.Protocol == ProtocolStreaming && ping.Parse(p.Data) == nil && ping.Flags&streaming.FlagEcho != 0 && len(ping.Payload) == 0
}

// counts formats the lengths of lists, for concise comparisons.
func counts(lists [][]sam.Packet) string {
	var b strings.Builder
	for _, l := range lists {
		fmt.Fprint(&b, len(l), " ")
	}
	return strings.TrimSpace(b.String())
}

// read reads one datagram that has already arrived.
func read(t *testing.T, c net.PacketConn) (string, *backend.Addr) {
	t.Helper()
	c.SetReadDeadline(time.Now().Add(time.Second))
	buffer := make([]byte, 64<<10)
	n, from, err := c.ReadFrom(buffer)
	if err != nil {
		t.Fatal(err)
	}
	return string(buffer[:n]), from.(*backend.Addr)
}

func write(t *testing.T, c net.PacketConn, to net.Addr, payload string) {
	t.Helper()
	if n, err := c.WriteTo([]byte(payload), to); err != nil || n != len(payload) {
		t.Fatalf("WriteTo = %d, %v; want %d, nil", n, err, len(payload))
	}
}

// frontendsOf returns the transport of a Host without an Endpoint.
func frontendsOf(h *Host) *frontends { return h.transport.(*frontends) }
