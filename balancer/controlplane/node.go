package controlplane

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"

	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/balancer/sealedkeys"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/dialer"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/reloadpb"
	"github.com/onelease/onelease/cluster/visitorpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/beat"
	"github.com/onelease/onelease/internal/syncs"
	"github.com/onelease/onelease/internal/unixsock"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
)

// A DialFunc connects to the host:port of a balancer.
type DialFunc func(ctx context.Context, addr string) (net.Conn, error)

// Config configures a Node. Dir is required; the other fields have working zero values.
type Config struct {
	// Dir is a directory that Init or Join created.
	Dir string
	// Listen is the host:port to listen on; the node's own address if empty.
	Listen string
	// Listener, if set, replaces Listen. The Node closes it.
	Listener net.Listener
	// Dial connects to other balancers; TCP if nil.
	Dial DialFunc
	// Secret opens the Destination's keys. If nil, an operator has to unlock the Node.
	Secret *keystore.Secret
	// Preset is the cluster's timing, the same on all nodes; WAN if zero.
	Preset raftstate.Preset
	// Policy supplies the values that the replicated policy does not set.
	Policy balancer.Policy
	// LookEvery is how often the Destination is looked up in the netDB: see balancer.Config.
	LookEvery time.Duration
	// Now is the clock that LeaseSets are dated by: see balancer.Config.
	Now func() time.Time
	// Logger is slog.Default if nil.
	Logger *slog.Logger
	// Forward, if set, receives the authenticated connections of backends that want to reach a
	// frontend or a backend in this process, and must close them. "onelease up" uses it to serve
	// all roles on one port, and also gets the connections on which its machines exchange revisions.
	Forward func(conn net.Conn, client tls.ConnectionState)
	// Problem, if set, returns a fault of this machine that the status of all others should show, or
	// nil.
	Problem func() error
	// AmendList, if set, adds what the process knows to a node list without a leader. It is for use by the
	// packages of this module.
	AmendList func(*nodepb.NodeList)

	// inProcess disables the command socket.
	inProcess bool
}

func (c Config) withDefaults(info nodedir.Info) Config {
	c.Logger = cmp.Or(c.Logger, slog.Default()).With("balancer", info.Name)
	c.Listen = cmp.Or(c.Listen, info.Address)
	c.Preset = cmp.Or(c.Preset, raftstate.WAN())
	if c.Dial == nil {
		c.Dial = dialTCP
	}
	return c
}

func dialTCP(ctx context.Context, addr string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", addr)
}

// A Node is one balancer of a cluster. It runs from Start until Close or Kill.
type Node struct {
	cfg     Config
	info    nodedir.Info
	dest    i2p.Destination
	ca      atomic.Pointer[pki.CA] // nil while it is sealed
	creds   *pki.Reloader
	port    *port
	store   *raftstate.Store
	memory  *keystore.Memory
	server  *grpc.Server
	socket  *unixsock.CookieListener // for commands; nil if there is none
	first   *destination
	keyDir  sealedkeys.Dir
	nodes   *nodeList
	reloads *reloads
	paths   *pathWatch

	// changeMu is held while Destinations are added, removed, started or stopped.
	changeMu syncs.Mutex
	added    atomic.Pointer[map[i2p.Hash]*destination] // the running Destinations; the map is immutable
	syncNow  chan struct{}                             // wakes followDestinations

	opened     chan struct{} // closed when store is set
	awaitsVote atomic.Bool   // see awaitsVoteFile
	idleReason atomic.Value  // a string: why the node cannot lead

	votesMu    syncs.Mutex // held while the leader changes who votes
	admissions admissions

	// cutOff says why this balancer has no leader although the others have one; nil otherwise.
	cutOff atomic.Pointer[cutOff]

	stranded chan string // see noteStranded

	failed   chan struct{} // closed once failure is set
	failOnce sync.Once
	failure  error

	catchUpMu syncs.Mutex
	caughtUp  uint64 // the term of the last catchUp

	ctx     context.Context
	stop    context.CancelFunc
	running sync.WaitGroup
	once    sync.Once
}

// Start runs the balancer of a directory that Init or Join created. It returns when the balancer is
// reachable, possibly before it is a member. The errors are ErrInvalid, and those of packages pki,
// keystore and raftstate.
func Start(cfg Config) (*Node, error) {
	if cfg.Dir == "" {
		return nil, fmt.Errorf("no directory (Dir): %w", ErrInvalid)
	}
	info, err := nodedir.Read(cfg.Dir)
	if err == nil {
		info, err = applyPeers(cfg.Dir, info, cfg.Dial)
	}
	if err != nil {
		return nil, err
	}
	n := &Node{
		cfg:      cfg.withDefaults(info),
		info:     info,
		opened:   make(chan struct{}),
		failed:   make(chan struct{}),
		stranded: make(chan string),
		syncNow:  make(chan struct{}, 1),
		keyDir:   sealedkeys.DirOf(cfg.Dir),
	}
	n.ctx, n.stop = context.WithCancel(context.Background())
	n.idleReason.Store("starting")
	n.added.Store(&map[i2p.Hash]*destination{})
	for _, step := range []func() error{n.load, n.listenSocket, n.unlock, n.listen, n.open} {
		if err := step(); err != nil {
			n.cleanUpFailedStart()
			return nil, err
		}
	}
	n.first = n.newDestination(FirstDestination, n.dest.Hash(), n.store, n.memory)
	n.nodes = newNodeList(n)
	n.paths = newPathWatch(n)
	n.serve()
	if n.socket != nil {
		n.serveSocket()
	}
	n.running.Go(n.becomeMember)
	n.running.Go(n.settleVotes)
	n.running.Go(n.keepAddresses)
	n.running.Go(n.watchStore)
	n.running.Go(n.runBalancer)
	n.running.Go(n.renew)
	n.running.Go(n.watchIsolation)
	n.running.Go(n.mediate)
	n.running.Go(n.closeRefusedConns)
	n.running.Go(n.first.owners.run)
	n.running.Go(n.followDestinations)
	n.running.Go(n.nodes.run)
	n.running.Go(n.paths.run)
	return n, nil
}

// load reads the directory except for the keys and the state.
func (n *Node) load() (err error) {
	if n.info.Role != string(pki.Balancer) {
		return fmt.Errorf("%s is the directory of a %s, want a balancer's: %w", n.cfg.Dir, n.info.Role, ErrInvalid)
	}
	n.dest, err = n.info.ParseDestination()
	if err != nil {
		return err
	}
	n.creds, err = pki.NewReloader(n.cfg.Dir)
	if err != nil {
		return err
	}
	if got := n.creds.Credentials().Identity(); got != n.info.Identity() {
		return pki.Damaged(fmt.Errorf("%s has the certificate of %v, but its %s belongs to %v: %w", n.cfg.Dir, got, nodedir.FileName, n.info.Identity(), ErrInvalid), "")
	}
	return n.findCA()
}

// unlock opens the sealed keys if Config.Secret is set.
func (n *Node) unlock() error {
	n.memory = keystore.NewMemory(n.dest.Hash())
	if n.cfg.Secret == nil {
		return nil
	}
	path := filepath.Join(n.cfg.Dir, keysName)
	keys, err := keystore.Open(path, n.cfg.Secret)
	if err != nil {
		return err
	}
	if n.cfg.Secret.Marked() {
		n.cfg.Logger.Warn("keys were sealed by an earlier version, which included a byte-order mark or empty lines from the passphrase file in the passphrase; they open only while that file is unchanged",
			"file", path)
	}
	if err := n.Unlock(keys); err != nil {
		return fmt.Errorf("%s: %w; copy it from another balancer", path, err)
	}
	return nil
}

func (n *Node) listen() (err error) {
	ln := n.cfg.Listener
	if ln == nil {
		if ln, err = net.Listen("tcp", n.cfg.Listen); err != nil {
			return fmt.Errorf("listen for balancers and frontends: %w", err)
		}
	}
	n.port = newPort(ln, n.creds, n.cfg.Forward, n.cfg.Logger)
	return nil
}

// open opens the replicated state.
func (n *Node) open() error {
	transport, err := raftstate.NewTransport(raftstate.TransportConfig{
		ID:        n.info.Name,
		Cluster:   n.info.Cluster,
		Advertise: n.info.Address,
		Listener:  n.port.raft,
		Dial:      n.dialRaft,
		Authorize: n.authorizePeer,
		Logger:    n.cfg.Logger,
	})
	if err != nil {
		return err
	}
	n.store, err = raftstate.Open(raftstate.Config{
		ID:             n.info.Name,
		Dir:            filepath.Join(n.cfg.Dir, stateName),
		Root:           n.cfg.Dir,
		MustExist:      n.info.NeedsState(),
		Transport:      transport,
		Bootstrap:      n.info.First,
		AssumedVersion: oldestStateVersion,
		Preset:         n.cfg.Preset,
		Logger:         n.cfg.Logger,
	})
	if err != nil {
		n.stop() // stops goroutines that wait for the store
		transport.Close()
		return explainState(err, n.info.Name)
	}
	close(n.opened)
	if err := nodedir.RecordState(n.cfg.Dir); err != nil { // a full disk must not keep a voter from starting
		n.cfg.Logger.Warn("cannot record that this balancer has a state; its loss would go unnoticed", "err", err)
	}
	return nil
}

// explainState adds the remedy to an error about a Raft state that is damaged or lost.
func explainState(err error, name string) error {
	if errors.Is(err, raftstate.ErrNoState) {
		return pki.Damaged(fmt.Errorf("%w, and a new one would lack the sites' privacy, revoked clients and blocks", err), name)
	}
	if errors.Is(err, ledger.ErrCorrupt) {
		return pki.Damaged(err, name)
	}
	return err
}

// dialRaft connects to another balancer's raft.
func (n *Node) dialRaft(ctx context.Context, addr string) (net.Conn, error) {
	raw, err := n.cfg.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	conn := tls.Client(raw, pki.ClientTLS(n.creds, pki.Balancer, "", alpnRaft))
	if err := conn.HandshakeContext(ctx); err != nil {
		raw.Close()
		return nil, err
	}
	return conn, nil
}

// Limits of the gRPC services. Most messages are a few hundred bytes; a Chunk is 64 KiB.
const (
	maxMessage = 256 << 10
	maxHeaders = 16 << 10
	maxStreams = 64 // per connection
)

// keepAlive detects dead peers.
var keepAlive = keepalive.ServerParameters{Time: 30 * time.Second, Timeout: 10 * time.Second}

// serve starts the services for frontends, backends, operators and balancers.
func (n *Node) serve() {
	n.server = grpc.NewServer(
		grpc.Creds(handshakeDone{}),
		grpc.UnaryInterceptor(n.authorizeUnary),
		grpc.StreamInterceptor(n.authorizeStream),
		grpc.ForceServerCodecV2(dialer.Codec),
		grpc.MaxRecvMsgSize(maxMessage),
		grpc.MaxHeaderListSize(maxHeaders),
		grpc.MaxConcurrentStreams(maxStreams),
		grpc.StaticStreamWindowSize(dialer.WindowSize),
		grpc.StaticConnWindowSize(dialer.WindowSize),
		grpc.ConnectionTimeout(handshakeTimeout),
		grpc.KeepaliveParams(keepAlive),
		grpc.WaitForHandlers(true), // handlers use the store, which is closed last
	)
	controlpb.RegisterControlServer(n.server, controlServer{node: n})
	clusterpb.RegisterClusterServer(n.server, service{node: n})
	nodepb.RegisterNodesServer(n.server, nodeService{node: n})
	n.reloads = newReloads(n)
	reloadpb.RegisterReloadsServer(n.server, n.reloads)
	visitorpb.RegisterVisitorsServer(n.server, newVisitorService(n))
	n.running.Go(func() { _ = n.server.Serve(n.port.grpc) }) // returns when the port closes
}

// cleanUpFailedStart cleans up after a failed Start.
func (n *Node) cleanUpFailedStart() {
	n.stop()
	if n.store != nil {
		n.store.Close()
	}
	if n.socket != nil {
		n.socket.Close()
		os.Remove(socketPath(n.cfg.Dir))
	}
	if n.port != nil {
		n.port.close()
	}
}

// stepDownTimeout is how long a leader may take to hand over the leadership. That takes up to eight
// round trips, if the successor has to connect to the voters first.
const stepDownTimeout = 5 * time.Second

// commitTimeout limits a commit that the leader makes of its own accord. It allows for a disk whose
// fsync takes seconds, since a retry would only queue behind the first attempt. Raft aborts a commit
// sooner if the majority is lost.
const commitTimeout = 30 * time.Second

// Close stops the balancer. A leader first transfers the leadership, so that the frontends attach
// to the next one. The error comes from closing the state.
func (n *Node) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), stepDownTimeout)
	defer cancel()
	if err := n.store.StepDown(ctx); err != nil {
		n.cfg.Logger.Warn("cannot transfer leadership; the other balancers will hold an election", "err", err)
	}
	return n.shutdown()
}

// Kill stops the balancer as a crash would, without transferring the leadership.
func (n *Node) Kill() { _ = n.shutdown() }

// shutdown closes the connections first, so that nothing waits for a reply on them. It closes the
// state last, which aborts the commands in progress.
func (n *Node) shutdown() (err error) {
	n.once.Do(func() {
		n.stop()
		n.port.close()
		n.server.Stop()
		n.running.Wait()
		err = n.store.Close()
		n.memory.Lock()
	})
	return err
}

// Failed returns a channel that is closed when the balancer cannot continue, for example after it
// received state of a newer version. Err returns the reason. The Node must still be closed.
func (n *Node) Failed() <-chan struct{} { return n.failed }

// Err returns why the balancer has failed, or nil.
func (n *Node) Err() error {
	select {
	case <-n.failed:
		return n.failure
	default:
		return nil
	}
}

// fail records the first reason why the balancer cannot continue.
func (n *Node) fail(err error) {
	n.failOnce.Do(func() {
		n.failure = err
		close(n.failed)
	})
}

// watchStore makes the balancer fail with its store.
func (n *Node) watchStore() {
	select {
	case <-n.store.Failed():
		n.fail(fmt.Errorf("%w: install the version that the others run, and restart it with the same directory", n.store.Err()))
	case <-n.ctx.Done():
	}
}

// Name returns the balancer's ID.
func (n *Node) Name() string { return n.info.Name }

// Address returns the host:port at which the others reach the balancer.
func (n *Node) Address() string { return n.info.Address }

// Store returns the node's copy of the replicated state.
func (n *Node) Store() *raftstate.Store { return n.store }

// Balancer returns the first Destination's balancer.Balancer, or nil while the node is locked.
func (n *Node) Balancer() *balancer.Balancer { return n.first.balancer.Load() }

// Unlock keeps the first Destination's keys in memory, and uses them to open the CA's key and the
// keys of added Destinations. The errors are ErrInvalid for transient keys, and those of
// keystore.Memory and pki.LoadSealed.
func (n *Node) Unlock(keys *i2p.Keys) error {
	if keys.Offline != nil {
		return fmt.Errorf("%w: %w", errTransient, ErrInvalid)
	}
	if err := n.memory.Set(keys); err != nil {
		return err
	}
	return n.openCA(keys)
}

// Reload reads the certificates again.
func (n *Node) Reload() error { return n.creds.Reload() }

// checkInterval is the time between checks for changes that cause no event.
const checkInterval = time.Second

// runBalancer runs a balancer.Balancer whenever this node can lead.
//
//	locked --keys--> waiting for voters --Expect--> following or leading --keys removed--> locked
func (n *Node) runBalancer() {
	for n.ctx.Err() == nil {
		changed := n.memory.Changed()
		keys, ok := n.memory.Keys()
		switch {
		case !ok:
			n.idleReason.Store("locked: it has no keys; unlock it with \"onelease cluster unlock\"")
			n.handOver()
			n.wait(changed)
		case n.isForming():
			n.idleReason.Store(fmt.Sprintf("waiting for %d voting balancers, there are %d", n.info.Expect, n.voters()))
			n.wait(changed)
		default:
			if err := n.first.lead(keys, changed); err != nil {
				n.idleReason.Store(err.Error())
				n.wait(changed)
			}
		}
	}
}

// isForming reports whether a new cluster is still waiting for voters. Once formed, a cluster also
// works with fewer.
func (n *Node) isForming() bool {
	return n.voters() < n.info.Expect && n.store.State().Generation == 0
}

// activity describes what the balancer is doing, or why it is idle.
func (n *Node) activity() string {
	switch {
	case n.Balancer() == nil:
		return n.idleReason.Load().(string)
	case n.store.Leader().Self:
		return "leads"
	}
	return "follows"
}

// wait waits up to checkInterval for new keys or a new leader.
func (n *Node) wait(changed <-chan struct{}) {
	timer := time.NewTimer(checkInterval)
	defer timer.Stop()
	select {
	case <-changed:
	case <-n.store.LeaderChanged():
	case <-timer.C:
	case <-n.ctx.Done():
	}
}

// handOver transfers the leadership from this locked balancer to an unlocked one. If there is none,
// it keeps the leadership, since a transfer would only cost an election.
func (n *Node) handOver() {
	if !n.store.Leader().Self {
		return
	}
	ctx, cancel := context.WithTimeout(n.ctx, handOverTimeout)
	defer cancel()
	to := n.unlockedVoter(ctx)
	if to == "" {
		return
	}
	if err := n.store.Transfer(ctx, to); err != nil {
		n.cfg.Logger.Warn("locked leader cannot transfer leadership", "peer", to, "err", err)
	}
}

// handOverTimeout limits handOver, which queries all other balancers.
const handOverTimeout = 5 * time.Second

// unlockedVoter returns the name of another balancer that can lead, or "".
func (n *Node) unlockedVoter(ctx context.Context) string {
	members, _ := n.store.Members()
	for _, m := range members {
		if m.Self || !m.Voter {
			continue
		}
		if reply, err := n.client().membersAt(ctx, m.Addr); err == nil && reply.GetSelf() == m.ID && reply.GetUnlocked() {
			return m.ID
		}
	}
	return ""
}

// client returns a Client with this balancer's own certificate.
func (n *Node) client() *Client {
	var addrs []string
	members, _ := n.store.Members() // none until this balancer is a member
	for _, m := range members {
		if !m.Self {
			addrs = append(addrs, m.Addr)
		}
	}
	return &Client{creds: n.creds, addrs: dialer.Union(addrs, n.info.Balancers), dial: n.cfg.Dial}
}

// Client returns a Client with this balancer's certificate and Config.Dial, which asks this balancer
// first. It is for use by the packages of this module.
func (n *Node) Client() *Client {
	c := n.client()
	c.dir = n.cfg.Dir
	c.pinned = true
	c.addrs = dialer.Union([]string{n.info.Address}, c.addrs)
	return c
}

// voters returns the number of voting balancers.
func (n *Node) voters() int { return len(n.voterNames()) }

// becomeMember asks the leader to make a new balancer a member, and retries until that succeeds. It
// does nothing if this balancer has been a member before, because an operator may have changed its
// membership in the meantime.
func (n *Node) becomeMember() {
	if n.hasMembers() || n.info.First {
		return
	}
	n.recordAwaitedVote()
	request := &clusterpb.EnterRequest{Address: n.info.Address, Voter: n.info.Voter, AwaitsVote: n.awaitsVote.Load()}

	lastErrText := ""
	for n.ctx.Err() == nil {
		err := n.client().becomeMember(n.ctx, request)
		if err == nil {
			return
		}
		if n.ctx.Err() == nil && err.Error() != lastErrText {
			lastErrText = err.Error()
			n.cfg.Logger.Warn("cannot become a cluster member; retrying", "err", err)
		}
		n.wait(nil)
	}
}

const (
	// isolationTimeout is how long a leader may have no frontend attached although it knows of
	// some. It is longer than frontends need to find a leader, and shorter than the lifetime of
	// their LeaseSets.
	isolationTimeout = 10 * time.Second
	// maxIsolationTimeout caps the timeout, which doubles each time because the frontends may be
	// unable to reach any balancer.
	maxIsolationTimeout = 10 * time.Minute
)

// watchIsolation transfers the leadership if no frontend reaches this balancer. The other balancers
// do not notice that a leader is cut off from the frontends, and would keep it until all leases
// have expired.
func (n *Node) watchIsolation() {
	isolated := newIsolation()
	for now := range beat.Ticks(n.ctx.Done(), checkInterval) {
		known, attached := n.frontendCounts()
		if n.nodes.isShutOut() {
			attached = 0 // those of its own machine do not count
		}
		if isolated.exceeded(known, attached, now) {
			n.handOverIsolated()
		}
	}
}

// isolation tracks how long a leader has had no frontends.
type isolation struct {
	timeout time.Duration
	since   time.Time // zero if the balancer has frontends, knows none, or does not lead
}

func newIsolation() isolation { return isolation{timeout: isolationTimeout} }

// exceeded reports whether the isolation has outlasted the timeout. If so, it restarts with twice
// the timeout.
func (l *isolation) exceeded(known, attached int, now time.Time) bool {
	switch {
	case attached > 0:
		*l = newIsolation()
	case known == 0:
		l.since = time.Time{}
	case l.since.IsZero():
		l.since = now
	case now.Sub(l.since) > l.timeout:
		l.timeout = min(2*l.timeout, maxIsolationTimeout)
		l.since = time.Time{}
		return true
	}
	return false
}

// frontendCounts returns how many frontends this balancer knows as the leader, and how many are
// attached. On Onelease routers, frontends count as attached only if a backend is attached too.
func (n *Node) frontendCounts() (known, attached int) {
	for _, d := range n.destinations() {
		k, a := d.frontendCounts()
		known, attached = known+k, attached+a
	}
	return known, attached
}

func (d *destination) frontendCounts() (known, attached int) {
	status := d.leaderStatus()
	for _, f := range status.GetFrontends() {
		known++
		if f.GetAttached() {
			attached++
		}
	}
	if status.GetOwnRouters() && d.ownership().backend != "" {
		return known + 1, min(attached, d.owners.count())
	}
	return known, attached
}

func (n *Node) handOverIsolated() {
	if n.voters() < 2 {
		return
	}
	ctx, cancel := context.WithTimeout(n.ctx, stepDownTimeout)
	defer cancel()
	n.cfg.Logger.Warn("no frontend or backend reaches the leader; transferring leadership")
	if err := n.store.Transfer(ctx, ""); err != nil {
		n.cfg.Logger.Warn("cannot transfer leadership", "err", err)
	}
}

// A Status is a balancer's local view of itself and the cluster.
type Status struct {
	Name, Address string
	// Office describes what the balancer is doing, or why it is idle.
	Office string
	// Able means that the balancer has the keys, so that it can lead. Leads means that it is the
	// leader.
	Able, Leads bool
	// Leader is the leader's name, as far as this balancer knows; empty if there is none.
	Leader string
	// Member means that this balancer is a member of the cluster. Voters counts the members with a
	// vote.
	Member bool
	Voters int
	// Generation is when the state was created or last restored, in Unix milliseconds; 0 before
	// that.
	Generation uint64
	// Issued holds the Destination's last LeaseSets, from the local copy of the state.
	Issued ledger.Destination
	// Working is the leader's status; nil if this balancer does not lead.
	Working *controlpb.Status
	// Added describes the added Destinations, sorted by name. Issued and Working above describe the
	// first Destination.
	Added []DestinationStatus
}

// A DestinationStatus describes an added Destination.
type DestinationStatus struct {
	// Address is the b32 address.
	Name, Address string
	// HasKeys means that this balancer could sign for the Destination.
	HasKeys bool
	// Working is the leader's status; nil if this balancer does not lead.
	Working *controlpb.Status
}

// Status returns a snapshot.
func (n *Node) Status() Status {
	state := n.store.State()
	leader := n.store.Leader()
	s := Status{
		Name:       n.info.Name,
		Address:    n.info.Address,
		Office:     n.activity(),
		Leader:     leader.ID,
		Generation: state.Generation,
		Issued:     state.Destinations[n.dest.Hash()],
	}
	members, _ := n.store.Members() // none once the store is closed
	for _, m := range members {
		s.Member = s.Member || m.Self
		if m.Voter {
			s.Voters++
		}
	}
	s.Able = n.Balancer() != nil
	s.Working = n.first.leaderStatus()
	s.Leads = s.Working != nil
	running := *n.added.Load()
	for _, hash := range state.Added() {
		added := DestinationStatus{
			Name:    state.Destination(hash).Name,
			Address: hash.Base32(),
			HasKeys: running[hash] != nil,
		}
		if s.Leads {
			added.Working = n.statusOf(hash)
		}
		s.Added = append(s.Added, added)
	}
	return s
}

// Destination returns the b32 address of the cluster's first Destination.
func (n *Node) Destination() string { return n.dest.Base32() }
