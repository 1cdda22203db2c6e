package host

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/payload"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/test/testkit/sessiontest"
)

// A fakeNetwork connects Endpoints as routers would. Each message takes 10 ms, and delays the next.
type fakeNetwork struct {
	ctx context.Context

	mu        sync.Mutex
	tunnels   map[uint32]chan []byte
	leaseSets map[i2p.Hash]*i2p.LeaseSet2
}

func (c *fakeNetwork) Send(to i2p.Lease, _ uint64, garlic []byte) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	select {
	case c.tunnels[to.Tunnel] <- slices.Clone(garlic):
	default: // dropped
	}
	return nil
}

func (c *fakeNetwork) FindLeaseSet(_ context.Context, remote i2p.Hash) (*i2p.LeaseSet2, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if ls := c.leaseSets[remote]; ls != nil {
		return ls, nil
	}
	return nil, i2p.ErrNotFound
}

func (c *fakeNetwork) publish(_ context.Context, signed []byte) error {
	ls, _, err := i2p.ParseLeaseSet2(signed)
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.leaseSets[ls.Destination.Hash()] = ls
	return nil
}

// A process is a Destination on the fakeNetwork that stores its sessions.
type process struct {
	*Host
	store *ratchet.CopyStore
	owner uint64
	kill  context.CancelFunc // stops all sending and receiving
}

// launch starts the successor of a process, which may be the zero value.
func (c *fakeNetwork) launch(t *testing.T, keys *i2p.Keys, previous process) process {
	t.Helper()
	var values map[uint64][]byte
	if previous.store != nil {
		values, _ = previous.store.Take() // it never fails
	}
	store := ratchet.NewCopyStore(values)
	owner := previous.owner + 1
	key, err := keys.EpochKey(endpoint.KeyEpoch)
	if err != nil {
		t.Fatal(err)
	}
	sessions, err := ratchet.New(ratchet.Config{Key: key, Store: store, Owner: owner})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.Close() })
	logger := slog.New(slog.DiscardHandler)
	ep := endpoint.New(endpoint.Config{Sessions: sessions, Log: logger})
	host, err := NewHost(Config{Endpoint: ep, Destination: keys.Destination, Signer: keys, Logger: logger})
	if err != nil {
		t.Fatal(err)
	}
	ctx, kill := context.WithCancel(c.ctx)
	go host.Run(c.ctx)
	publisher := endpoint.NewPublisher(endpoint.PublisherConfig{Keys: keys, Endpoint: ep, Log: logger})
	go publisher.Run(ctx)
	link, incoming := ep.Connect("", c), make(chan []byte, 1000)
	c.mu.Lock()
	tunnel := uint32(len(c.tunnels) + 1)
	c.tunnels[tunnel] = incoming
	c.mu.Unlock()
	go func() {
		for {
			select {
			case garlic := <-incoming:
				if retry.Sleep(ctx, 10*time.Millisecond) {
					link.Receive(garlic)
				}
			case <-ctx.Done():
				return
			}
		}
	}()
	publisher.Report(link, []i2p.Lease{{Gateway: i2p.Hash{1}, Tunnel: tunnel, End: time.Now().Add(10 * time.Minute)}}, c.publish)
	if err := ep.Ready(ctx); err != nil {
		t.Fatal(err)
	}
	return process{Host: host, store: store, owner: owner, kill: kill}
}

// TestOpenStreamsAfterRestart kills a process while a visitor reads from it. It checks that the
// next process in the same directory resets the visitor's stream within a second.
func TestOpenStreamsAfterRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		c := &fakeNetwork{ctx: ctx, tunnels: map[uint32]chan []byte{}, leaseSets: map[i2p.Hash]*i2p.LeaseSet2{}}
		keys, err := i2p.GenerateKeys()
		if err != nil {
			t.Fatal(err)
		}
		visitorKeys, err := i2p.GenerateKeys()
		if err != nil {
			t.Fatal(err)
		}
		site, visitor := c.launch(t, keys, process{}), c.launch(t, visitorKeys, process{})
		ln, err := site.Listen(80)
		if err != nil {
			t.Fatal(err)
		}
		go func() {
			if conn, err := ln.Accept(); err == nil {
				conn.Write([]byte("begin"))
			}
		}()
		time.Sleep(time.Second) // until the LeaseSet is published
		var conn net.Conn
		if conn, err = visitor.DialContext(ctx, "", keys.Destination.Base32()+":80"); err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if _, err := io.ReadFull(conn, make([]byte, len("begin"))); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		site.kill()
		c.launch(t, keys, site)
		began := time.Now()
		if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, streaming.ErrReset) || time.Since(began) > time.Second {
			t.Errorf("visitor's Read = %v after %v, want ErrReset within 1s", err, time.Since(began))
		}
	})
}

// TestSenderIsAuthentic checks that a signed packet is accepted only if it arrives through its
// signer's session.
func TestSenderIsAuthentic(t *testing.T) {
	t.Run("alone", func(t *testing.T) { testSender(t, false) })
	t.Run("through SAM", func(t *testing.T) { testSender(t, true) })
}

func testSender(t *testing.T, remote bool) {
	synctest.Test(t, func(t *testing.T) {
		site, alice, other := sessiontest.New(t, ratchet.Config{}, nil), sessiontest.New(t, ratchet.Config{}, nil), sessiontest.New(t, ratchet.Config{}, nil)
		e := site.Endpoint()
		link := e.Connect("", &fakeNetwork{})
		host, err := NewHost(Config{Endpoint: e, Destination: site.Keys.Destination, Signer: site.Keys})
		if err != nil {
			t.Fatal(err)
		}
		if remote {
			host = newTestOwner(t, e, site.Keys).remote("web", 1)
		}
		go host.Run(t.Context())
		_, listenErr := host.Listen(0)
		port, portErr := host.ListenPacket(backend.Datagram3, 0)
		packet := streaming.Packet{ReceiveID: 77, Flags: streaming.FlagSync | streaming.FlagFrom | streaming.FlagNoAck}
		syn, err := packet.AppendSigned(nil, &datagram.Origin{Destination: alice.Keys.Destination, Signer: alice.Keys})
		if err := errors.Join(listenErr, portErr, err); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		for _, sender := range []*sessiontest.Destination{other, alice} {
			link.Receive(sender.Message(site, payload.Payload{Protocol: ProtocolStreaming, Data: syn}))
			link.Receive(sender.Message(site, payload.Payload{Protocol: 20, Data: append(alice.Hash[:], 0, 3, 'x')}))
			port.SetReadDeadline(time.Now().Add(time.Second))
			_, _, err := port.ReadFrom(make([]byte, 10))
			if accepted, want := host.Stats().Streams.Accepted == 1, sender == alice; accepted != want || (err == nil) != want {
				t.Errorf("through Alice's session = %v: stream accepted = %v, datagram error = %v; want both accepted only through her session", want, accepted, err)
			}
		}
	})
}
