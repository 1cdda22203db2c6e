package raftstate

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/test/testkit"
)

var discardLogger = slog.New(slog.NewTextHandler(io.Discard, nil))

// open opens a Store and waits until it is the leader. The caller must close it.
func open(t testing.TB, c Config) *Store {
	t.Helper()
	if c.ID == "" {
		c.ID = "node-1"
	}
	if c.Logger == nil {
		c.Logger = discardLogger
	}
	s, err := Open(c)
	if err != nil {
		t.Fatal(err)
	}
	waitLeader(t, s)
	return s
}

func waitLeader(t testing.TB, s *Store) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testkit.WaitLimit())
	defer cancel()
	for {
		select {
		case leading := <-s.LeaderCh():
			if leading {
				return
			}
		case <-ctx.Done():
			t.Fatal("no leader after 30 s")
		}
	}
}

const testCluster = "test-cluster"

// A node can be killed and restarted with its files.
type node struct {
	config    Config
	transport TransportConfig // without Listener and Dial
	files     *files
	store     *Store // nil while it is down
}

// A cluster is a set of nodes on an in-memory network.
type cluster struct {
	t       testing.TB
	network *network
	nodes   []*node
	useDirs bool // if set, added nodes store their state in directories
	preset  Preset

	mu sync.Mutex // guards the nodes' stores, which kill and start change
}

func nodeID(i int) string   { return fmt.Sprint("node-", i) }
func nodeAddr(i int) string { return fmt.Sprintf("node-%d:7650", i) }

// newCluster starts n nodes. The first one adds the others as voters.
func newCluster(t testing.TB, n int) *cluster {
	t.Helper()
	c := &cluster{t: t, network: newNetwork()}
	c.startNodes(n, 0)
	return c
}

// startNodes starts the first n nodes, which support versions up to maxVersion.
func (c *cluster) startNodes(n int, maxVersion uint32) {
	t := c.t
	t.Helper()
	for i := range n {
		c.addNode(i == 0, maxVersion)
		if i == 0 {
			waitLeader(t, c.nodes[0].store)
			continue
		}
		if err := c.nodes[0].store.AddMember(t.Context(), nodeID(i), nodeAddr(i), true); err != nil {
			t.Fatal(err)
		}
	}
}

// addNode creates and starts a node that is not a member yet.
func (c *cluster) addNode(bootstrap bool, maxVersion uint32) *node {
	c.t.Helper()
	i := len(c.nodes)
	n := &node{
		config:    Config{ID: nodeID(i), InMemory: true, Bootstrap: bootstrap, MaxVersion: maxVersion, Preset: c.preset, Logger: discardLogger},
		transport: TransportConfig{ID: nodeID(i), Cluster: testCluster, Advertise: nodeAddr(i), Logger: discardLogger},
	}
	if c.useDirs {
		n.config.InMemory, n.config.Dir = false, c.t.TempDir()
	}
	c.nodes = append(c.nodes, n)
	if err := c.start(i); err != nil {
		c.t.Fatal(err)
	}
	return n
}

// start starts a node, with its files if it has any.
func (c *cluster) start(i int) error {
	n := c.nodes[i]
	tc := n.transport
	tc.MaxVersion = n.config.MaxVersion
	tc.Listener, tc.Dial = c.network.listen(tc.Advertise), c.network.dialer(tc.Advertise)
	transport, err := NewTransport(tc)
	if err != nil {
		return err
	}
	config := n.config
	config.Transport = transport
	store, err := n.open(config)
	if err != nil {
		transport.Close()
		return err
	}
	c.mu.Lock()
	n.store = store
	c.mu.Unlock()
	return nil
}

// open is like Open, but in-memory files outlive the Store.
func (n *node) open(c Config) (*Store, error) {
	if !c.InMemory {
		return Open(c)
	}
	if err := c.validate(); err != nil {
		return nil, err
	}
	logger := newRaftLogger(c.Logger)
	if n.files == nil {
		n.files, _ = c.openFiles(logger)
	}
	return c.start(n.files, logger)
}

// kill stops a node without notifying the others.
func (c *cluster) kill(i int) {
	c.mu.Lock()
	store := c.nodes[i].store
	c.nodes[i].store = nil
	c.mu.Unlock()
	store.Close()
}

func (c *cluster) close() {
	for i, n := range c.nodes {
		if n.store != nil {
			c.kill(i)
		}
	}
}

// isolate cuts or restores all links of a node.
func (c *cluster) isolate(i int, cut bool) {
	for j := range c.nodes {
		c.network.setCut(cut, nodeAddr(i), nodeAddr(j))
		c.network.setCut(cut, nodeAddr(j), nodeAddr(i))
	}
}

// leader waits for a leader other than node except and returns its index.
func (c *cluster) leader(except int) int {
	c.t.Helper()
	for range 6000 {
		for i, n := range c.nodes {
			if i != except && n.store != nil && n.store.Leader().Self {
				return i
			}
		}
		time.Sleep(10 * time.Millisecond) // in virtual time
	}
	c.t.Fatal("no leader after a minute")
	return 0
}

// waitReplicated sleeps long enough for all nodes to receive the committed commands.
func (c *cluster) waitReplicated() { time.Sleep(20 * time.Second) }

// A network connects nodes by address, over links that can be cut in one direction. As on a real
// network, data sent over a cut link is lost without an error, the connection does not recover, and
// new connection attempts hang.
type network struct {
	mu        sync.Mutex
	listeners map[string]*memconn.Listener
	cut       map[[2]string]bool // from, to
	held      sync.Map           // by the dialer's address: a channel that is closed when it gets its replies
}

func newNetwork() *network {
	return &network{listeners: map[string]*memconn.Listener{}, cut: map[[2]string]bool{}}
}

// listen makes a node reachable at addr, replacing any earlier listener.
func (n *network) listen(addr string) *memconn.Listener {
	n.mu.Lock()
	defer n.mu.Unlock()
	l := memconn.Listen(addr)
	n.listeners[addr] = l
	return l
}

// setCut cuts or repairs the link from one address to another.
func (n *network) setCut(cut bool, from, to string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cut[[2]string{from, to}] = cut
}

// holdReplies delays all that a node receives on the connections that it has dialed, until release is called.
func (n *network) holdReplies(addr string) (release func()) {
	released := make(chan struct{})
	n.held.Store(addr, released)
	return func() { close(released) }
}

func (n *network) isCut(from, to string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.cut[[2]string{from, to}]
}

// dialer returns the Dial function of the node at from.
func (n *network) dialer(from string) func(context.Context, string) (net.Conn, error) {
	return func(ctx context.Context, to string) (net.Conn, error) {
		n.mu.Lock()
		l := n.listeners[to]
		n.mu.Unlock()
		if n.isCut(from, to) || n.isCut(to, from) {
			<-ctx.Done()
			return nil, context.Cause(ctx)
		}
		if l == nil {
			return nil, fmt.Errorf("dial %s: no such host", to)
		}
		conn, err := l.Dial(ctx)
		if err != nil {
			return nil, err
		}
		return &link{Conn: conn, network: n, from: from, to: to}, nil
	}
}

// A link is the dialer's end of a connection. It can lose data in either direction.
type link struct {
	net.Conn
	network  *network
	from, to string

	mu                     sync.Mutex
	sendBroken, recvBroken bool // set once a direction has lost data; it then loses all further data
}

func (l *link) dropsData(broken *bool, from, to string) bool {
	cut := l.network.isCut(from, to)
	l.mu.Lock()
	defer l.mu.Unlock()
	*broken = *broken || cut
	return *broken
}

func (l *link) Write(b []byte) (int, error) {
	if l.dropsData(&l.sendBroken, l.from, l.to) {
		return len(b), nil
	}
	return l.Conn.Write(b)
}

func (l *link) Read(b []byte) (int, error) {
	for {
		n, err := l.Conn.Read(b)
		if err != nil || !l.dropsData(&l.recvBroken, l.to, l.from) {
			if released, ok := l.network.held.Load(l.from); ok {
				<-released.(chan struct{})
			}
			return n, err
		}
	}
}
