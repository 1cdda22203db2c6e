package raftstate

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/raftstate/ledger/ledgertest"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// transport returns a Transport that listens at id:1 and logs to w.
func (n *network) transport(t *testing.T, id, cluster string, w io.Writer, edit ...func(*TransportConfig)) *Transport {
	t.Helper()
	c := TransportConfig{
		ID: id, Cluster: cluster, Advertise: id + ":1", Listener: n.listen(id + ":1"), Dial: n.dialer(id + ":1"),
		Logger: slog.New(slog.NewTextHandler(w, nil)),
	}
	for _, f := range edit {
		f(&c)
	}
	tr, err := NewTransport(c)
	if err != nil {
		t.Fatal(err)
	}
	return tr
}

func TestProbe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork()
		a := n.transport(t, "a", "one", io.Discard)
		defer a.Close()
		b := n.transport(t, "b", "one", io.Discard, func(c *TransportConfig) { c.MaxVersion = 1 })
		defer b.Close()
		if peer, err := a.Probe(t.Context(), "b:1"); peer != (Peer{ID: "b", Version: 1}) || err != nil {
			t.Errorf("Probe = %+v, %v; want node b with version 1", peer, err)
		}
		synctest.Wait() // b records the hello after it has replied
		if a.nodeInfos.get("b").version != 1 || b.nodeInfos.get("a").version != ledger.Version {
			t.Errorf("a's record of b = %+v, b's record of a = %+v; want each to have the other's version", a.nodeInfos.get("b"), b.nodeInfos.get("a"))
		}
	})
}

// TestAnotherClusterIsRefusedInPlainWords checks that both sides report why a node of another
// cluster is refused, since an operator may look at only one of them.
func TestAnotherClusterIsRefusedInPlainWords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork()
		var log bytes.Buffer
		a := n.transport(t, "a", "one", io.Discard)
		b := n.transport(t, "b", "two", &log)
		_, err := a.Probe(t.Context(), "b:1")
		synctest.Wait()
		a.Close()
		b.Close()
		if !errors.Is(err, ErrNotMember) {
			t.Errorf("Probe of another cluster's node = %v, want ErrNotMember", err)
		}
		for _, text := range []string{err.Error(), log.String()} {
			if !strings.Contains(text, `cluster`) || !strings.Contains(text, "one") || !strings.Contains(text, "two") {
				t.Errorf("message = %q, want it to name both clusters", text)
			}
		}
	})
}

func TestNodesThatAreRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork()
		errDenied := errors.New("certificate was issued for node c")
		authorize := func(c *TransportConfig) {
			c.Authorize = func(conn net.Conn, id string) error {
				if _, ok := conn.(*streamConn); ok {
					t.Error("Authorize received the internal wrapper, want the original connection")
				}
				if id == "b" {
					return errDenied
				}
				return nil
			}
		}
		a := n.transport(t, "a", "one", io.Discard, authorize)
		defer a.Close()
		b := n.transport(t, "b", "one", io.Discard)
		defer b.Close()
		sameID := n.transport(t, "twin", "one", io.Discard, func(c *TransportConfig) { c.ID = "a" })
		defer sameID.Close()
		if _, err := a.Probe(t.Context(), "b:1"); !errors.Is(err, errDenied) {
			t.Errorf("outbound: error %v, want the error from Authorize", err)
		}
		if _, err := b.Probe(t.Context(), "a:1"); !errors.Is(err, ErrNotMember) || !strings.Contains(err.Error(), errDenied.Error()) {
			t.Errorf("inbound: error %v, want ErrNotMember with the reason", err)
		}
		if _, err := a.Probe(t.Context(), "twin:1"); !errors.Is(err, ErrNotMember) || !strings.Contains(err.Error(), "two nodes") {
			t.Errorf("node with the same ID: error %v, want ErrNotMember mentioning two nodes", err)
		}
	})
}

// TestAnotherNodeAtAMembersAddress checks that a different node at a member's address is refused,
// so that its vote cannot count as the member's.
func TestAnotherNodeAtAMembersAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork()
		a := n.transport(t, "a", "one", io.Discard)
		defer a.Close()
		b := n.transport(t, "b", "one", io.Discard)
		defer b.Close()
		a.setMembers(func() []raft.Server { return []raft.Server{{ID: "c", Address: "b:1"}} })
		err := a.RequestVote("c", "b:1", &raft.RequestVoteRequest{}, &raft.RequestVoteResponse{})
		if !errors.Is(err, ErrNotMember) || !strings.Contains(err.Error(), `"b"`) {
			t.Errorf("RequestVote to another node at a member's address = %v, want ErrNotMember naming b", err)
		}
	})
}

func TestConnectionsWithoutAHello(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork()
		a := n.transport(t, "a", "one", io.Discard)
		defer a.Close()
		for name, input := range map[string]string{
			"nothing":         "",
			"HTTP":            "GET / HTTP/1.1\r\nHost: a\r\n\r\n",
			"a long hello":    helloMagic + "\x01\xff\xff",
			"a later version": helloMagic + "\x02\x00\x00",
		} {
			conn, err := n.listeners["a:1"].Dial(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			start := time.Now()
			conn.Write([]byte(input))
			reply, err := readHello(conn)
			if (input != "" && (err != nil || reply.Refusal == "")) || time.Since(start) > defaultDialTimeout {
				t.Errorf("%s: readHello = %+v, %v after %v; want a refusal within the dial timeout", name, reply, err, time.Since(start))
			}
			if _, err := conn.Read(make([]byte, 1)); err == nil {
				t.Errorf("%s: the connection is still open, want it closed", name)
			}
			conn.Close()
		}
	})
}

// TestSilentNodes checks that nodes that never send a hello, or never reply to one, do not block
// others.
func TestSilentNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork()
		a := n.transport(t, "a", "one", io.Discard)
		defer a.Close()
		b := n.transport(t, "b", "one", io.Discard)
		defer b.Close()
		for range maxHandshakes - 1 {
			conn, err := n.listeners["a:1"].Dial(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
		}
		start := time.Now()
		if _, err := b.Probe(t.Context(), "a:1"); err != nil || time.Since(start) > 0 {
			t.Errorf("Probe with idle connections pending = %v after %v, want immediate success", err, time.Since(start))
		}
		n.listen("mute:1")
		if _, err := a.Probe(t.Context(), "mute:1"); err == nil || time.Since(start) > defaultDialTimeout {
			t.Errorf("Probe of an unresponsive node = %v after %v, want an error within the dial timeout", err, time.Since(start))
		}
	})
}

func TestTransportChecksConfig(t *testing.T) {
	valid := TransportConfig{
		ID: "a", Cluster: "one", Advertise: "a:1", Listener: memconn.Listen("a"),
		Dial: func(context.Context, string) (net.Conn, error) { return nil, io.EOF },
	}
	for name, edit := range map[string]func(*TransportConfig){
		"no ID":          func(c *TransportConfig) { c.ID = "" },
		"no cluster":     func(c *TransportConfig) { c.Cluster = "" },
		"no port":        func(c *TransportConfig) { c.Advertise = "a" },
		"port 0":         func(c *TransportConfig) { c.Advertise = "a:0" },
		"any host":       func(c *TransportConfig) { c.Advertise = "[::]:1" },
		"no listener":    func(c *TransportConfig) { c.Listener = nil },
		"no dial":        func(c *TransportConfig) { c.Dial = nil },
		"future version": func(c *TransportConfig) { c.MaxVersion = ledger.Version + 1 },
	} {
		c := valid
		edit(&c)
		if _, err := NewTransport(c); !errors.Is(err, ledger.ErrInvalid) {
			t.Errorf("%s: error %v, want ErrInvalid", name, err)
		}
	}
	tr, err := NewTransport(valid)
	if err != nil {
		t.Fatal(err)
	}
	defer tr.Close()
	for name, c := range map[string]Config{
		"another ID":      {ID: "b", InMemory: true, Transport: tr},
		"another cluster": {ID: "a", Cluster: "two", InMemory: true, Transport: tr},
		"another version": {ID: "a", MaxVersion: 1, InMemory: true, Transport: tr},
	} {
		if _, err := Open(c); !errors.Is(err, ledger.ErrInvalid) {
			t.Errorf("store with %s: error %v, want ErrInvalid", name, err)
		}
	}
}

func TestHelloGolden(t *testing.T) {
	h := hello{ID: "node-1", Cluster: "one", Refusal: "no", MaxVersion: 2, HasState: true}
	want := "onelease-raft\x01\x00\x13\x06node-1\x03one\x02no\x00\x00\x00\x02\x01"
	if got := string(h.encode()); got != want {
		t.Errorf("encoded %q, want %q", got, want)
	}
	if got, err := readHello(strings.NewReader(want + "rest")); got != h || err != nil {
		t.Errorf("readHello = %+v, %v; want %+v", got, err, h)
	}
	h.Refusal = strings.Repeat("é", 200)
	if got, err := readHello(bytes.NewReader(h.encode())); err != nil || len(got.Refusal) > maxRefusalLength {
		t.Errorf("long refusal: read %d bytes, %v; want at most %d", len(got.Refusal), err, maxRefusalLength)
	}
}

// FuzzHello checks that any input is either refused or parses to a hello that survives a round
// trip.
func FuzzHello(f *testing.F) {
	f.Add(hello{ID: "node-1", Cluster: "one", MaxVersion: 1}.encode())
	f.Add(hello{ID: "node-1", Cluster: "one", Refusal: "no", MaxVersion: 2}.encode())
	f.Add([]byte(helloMagic + "\x02\x00\x01a"))
	f.Fuzz(func(t *testing.T, data []byte) {
		h, err := readHello(bytes.NewReader(data))
		if err != nil {
			if !errors.Is(err, errHello) && !errors.Is(err, ledger.ErrVersion) && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
				t.Fatalf("readHello = %v, want errHello, ErrVersion or an EOF error", err)
			}
			return
		}
		if parsed, err := readHello(bytes.NewReader(h.encode())); parsed != h || err != nil {
			t.Fatalf("round trip of %+v = %+v, %v; want the same hello", h, parsed, err)
		}
	})
}

// TestCloseWaitsForHeartbeats checks that Close returns only when no heartbeat can still write to the
// node's files.
func TestCloseWaitsForHeartbeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork()
		a, b := n.transport(t, "a", "c", io.Discard), n.transport(t, "b", "c", io.Discard)
		defer a.Close()
		started := make(chan struct{})
		var handled atomic.Bool
		b.SetHeartbeatHandler(func(raft.RPC) {
			close(started)
			time.Sleep(time.Second)
			handled.Store(true)
		})
		heartbeat := &raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{ID: []byte("a"), Addr: []byte("a:1")}, Term: 2}
		go a.AppendEntries("b", "b:1", heartbeat, new(raft.AppendEntriesResponse))
		<-started
		if b.Close(); !handled.Load() {
			t.Error("Close returned while a heartbeat was being handled")
		}
	})
}

// tcpCluster opens n nodes with state directories, connected over loopback TCP. It waits until the
// first is the leader and all others are members.
func tcpCluster(t testing.TB, n int, preset Preset) []*Store {
	t.Helper()
	var stores []*Store
	for i := range n {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		addr := listener.Addr().String()
		transport, err := NewTransport(TransportConfig{
			ID: nodeID(i), Cluster: testCluster, Advertise: addr, Listener: listener, Logger: discardLogger,
			Dial: func(ctx context.Context, addr string) (net.Conn, error) {
				return new(net.Dialer).DialContext(ctx, "tcp", addr)
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		s, err := Open(Config{ID: nodeID(i), Dir: t.TempDir(), Transport: transport, Bootstrap: i == 0, Preset: preset, Logger: discardLogger})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { s.Close() })
		stores = append(stores, s)
		if i == 0 {
			waitLeader(t, s)
		} else if err := stores[0].AddMember(t.Context(), nodeID(i), addr, true); err != nil {
			t.Fatal(err)
		}
	}
	return stores
}

// TestLeaderLostOverTCP checks that a new leader commits after the old one closes. It only logs the
// failover time, because elections are slow on a busy machine. It uses the WAN preset, because with
// LAN a busy machine sometimes holds an election without losing the leader.
func TestLeaderLostOverTCP(t *testing.T) {
	switches.SkipUnlessSlow(t)
	stores := tcpCluster(t, 3, WAN())
	apply(t, stores[0], ledgertest.Record(1, ""))
	ctx, cancel := context.WithTimeout(t.Context(), testkit.HangLimit)
	defer cancel()
	start := time.Now()
	stores[0].Close()
	next, err := nextLeader(ctx, stores[1:])
	if err != nil {
		t.Fatal(err)
	}
	if err := next.Barrier(ctx); err != nil {
		t.Fatal(err)
	}
	apply(t, next, ledgertest.Record(2, ""))
	t.Logf("the new leader's first commit came %v after the old leader closed", time.Since(start))
}

// nextLeader waits for one of two stores to become the leader, in the same way as a balancer.
func nextLeader(ctx context.Context, stores []*Store) (*Store, error) {
	for {
		a, b := stores[0].LeaderChanged(), stores[1].LeaderChanged()
		for _, s := range stores {
			if s.Leader().Self {
				return s, nil
			}
		}
		select {
		case <-a:
		case <-b:
		case <-ctx.Done():
			return nil, fmt.Errorf("no leader: %w", ctx.Err())
		}
	}
}
