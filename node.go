package onelease

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"math"
	"net"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate/ledger"
)

// A Node is a Destination of this program: others reach what it listens for, and it reaches
// theirs. All its parts are in this process. It has all methods of a backend.Node, which a
// Service gets.
type Node struct {
	leadership leadership
	frontends  map[string]*running
	common     backend.Config // of all backends
	log        *slog.Logger
	closing    *atomic.Bool // Close was called
	patience   time.Duration

	served chan struct{} // closed when the service has ended, or those of all Config.Backends
	once   sync.Once

	mu      sync.Mutex
	host    *backend.Host // the first
	workers map[string]*worker
	failed  error
	done    chan struct{} // closed when failed is set
}

// A part is goroutines that end together.
type part struct {
	ctx  context.Context
	stop context.CancelFunc
	sync.WaitGroup
}

func (p *part) init() { p.ctx, p.stop = context.WithCancel(context.Background()) }

// end tells the part to end, and waits until it has.
func (p *part) end() {
	p.stop()
	p.Wait()
}

// A running frontend can be killed by itself.
type running struct {
	*frontend.Frontend
	part
}

// patience is Config.Patience if that is 0.
const patience = 45 * time.Second

// startTime is how long frontends have to get a certificate from balancers in
// this process.
const startTime = 30 * time.Second

// Start starts all parts. It returns when they run; routers may still be out
// of reach, and are tried until they answer: Ready waits for that. The Node runs until
// Close.
func Start(cfg Config) (*Node, error) {
	if cfg.OwnRouter && len(cfg.Routers) == 0 {
		cfg.OwnRouter, cfg.Routers = false, []Router{{Name: defaultOwnRouter, Own: &OwnRouter{}}}
	}
	if err := cfg.check(); err != nil {
		return nil, err
	}
	closing := new(atomic.Bool)
	cfg.Logger = newLog(cfg.Logger, closing)
	n := &Node{
		frontends: map[string]*running{}, log: cfg.Logger, closing: closing, patience: cmp.Or(cfg.Patience, patience),
		served: make(chan struct{}), done: make(chan struct{}),
	}
	if err := n.lead(&cfg); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), startTime)
	defer cancel()
	for _, step := range []func(context.Context, Config) error{n.startFrontends, n.startBackends} {
		if err := step(ctx, cfg); err != nil {
			return nil, errors.Join(err, n.Close())
		}
	}
	return n, nil
}

// lead completes cfg with what can be left out of it, and starts the balancer.
func (n *Node) lead(cfg *Config) (err error) {
	n.leadership, err = newLeadership(n, cfg)
	if err == nil && cfg.Keys != nil {
		n.log.Info("the Destination is", "b32", cfg.Keys.Destination.Base32())
	}
	return err
}

func (n *Node) startFrontends(ctx context.Context, cfg Config) error {
	if cfg.ownRouters() {
		return nil
	}
	for _, r := range cfg.Routers {
		config := r.frontend()
		config.Dir, config.Logger = r.Dir, cfg.Logger
		if !r.Embedded {
			config.Hybrid = config.Router.HybridTest(n.log)
		}
		err := n.leadership.frontend(ctx, r.Name, &config)
		var f *frontend.Frontend
		if err == nil {
			f, err = frontend.New(config)
		}
		if err != nil {
			return fmt.Errorf("router %s: %w", r.Name, err)
		}
		n.run(r.Name, f)
	}
	return nil
}

// frontend is what r says of its frontend.
func (r *Router) frontend() frontend.Config {
	return frontend.Config{
		Name:        r.Name,
		Member:      r.Member,
		Publisher:   r.Publisher,
		Refuge:      r.Refuge,
		Router:      frontend.RouterConfig{Addr: r.Addr, Dial: r.Dial, TLS: r.TLS, User: r.User, Password: r.Password},
		DontPublish: r.DontPublish,
	}
}

// run runs f until it is killed or the Node is closed.
func (n *Node) run(name string, f *frontend.Frontend) {
	r := &running{Frontend: f}
	r.init()
	n.frontends[name] = r
	r.Go(func() { n.note("frontend "+name, f.Run(r.ctx)) })
}

// note keeps the first error of a part that ended by itself.
func (n *Node) note(part string, err error) {
	if err == nil || errors.Is(err, context.Canceled) {
		return
	}
	n.log.Error("part ended", "what", part, "error", err)
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.failed == nil {
		n.failed = fmt.Errorf("%s: %w", part, err)
		close(n.done)
	}
}

// Destination is the Node's own. Its Base32 is the address that others use. It is zero with a
// Cluster until Ready has returned.
func (n *Node) Destination() i2p.Destination { return n.host.Destination() }

// Listen opens a port for the connections of others. Browsers connect to port 80; port 0 gets
// what comes to ports that are not open. With a Cluster it works once Ready has returned.
func (n *Node) Listen(port uint16) (net.Listener, error) {
	n.publish()
	return n.host.Listen(port)
}

// publish has the LeaseSet published from now on, if the Node began as one that only dials.
// Above stock routers it is always published.
func (n *Node) publish() {
	switch o := n.leadership.(type) {
	case *ownRouters:
		o.publisher.Publish()
	case *clustered:
		o.publish()
	}
}

// DialContext connects to another Destination, and fits http.Transport.DialContext. The
// address is "name:port"; the name is a b32 address, a Destination in base64, or a host name
// that stock routers know: those of Onelease have no address book. It waits for the Node's
// own tunnels: no need to call Ready before.
// See backend.Host.DialContext for its errors.
func (n *Node) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	return n.host.DialContext(ctx, network, address)
}

// ListenPacket opens a port for datagrams of one kind: see backend.Host.ListenPacket.
func (n *Node) ListenPacket(kind backend.Kind, port uint16) (net.PacketConn, error) {
	n.publish()
	return n.host.ListenPacket(kind, port)
}

// Lookup resolves a b32 address or a host name: see backend.Host.Lookup.
func (n *Node) Lookup(ctx context.Context, name string) (i2p.Destination, error) {
	return n.host.Lookup(ctx, name)
}

// Logger is Config.Logger, or what stands for it.
func (n *Node) Logger() *slog.Logger { return n.log }

// readyPoll is how often Ready looks.
const readyPoll = 100 * time.Millisecond

// Ready waits until others can find the Destination: tunnels are built first, its LeaseSet is
// published, and a router has found it. Listeners work before, too. With a Cluster, whose
// balancers know all that, Ready waits for a frontend only; above routers of Onelease a Node
// without a Service that does not listen is not published, and Ready waits for tunnels, or until it
// stands by for another backend.
//
// Its error is that of ctx or of a part that failed, or net.ErrClosed after Close.
func (n *Node) Ready(ctx context.Context) error {
	if _, elsewhere := n.leadership.(*remote); elsewhere {
		return n.host.WaitReady(ctx)
	}
	look := time.NewTicker(readyPoll)
	defer look.Stop()
	for !n.isFound() {
		select {
		case <-look.C:
		case <-n.done:
			return n.failure()
		case <-n.served:
			return cmp.Or(n.failure(), net.ErrClosed)
		case <-ctx.Done():
			return fmt.Errorf("wait until the Destination can be found: %w", context.Cause(ctx))
		}
	}
	return nil
}

// isFound reports whether a router has found the Destination in the netDB.
func (n *Node) isFound() bool {
	if own := n.OwnRouters(); own != nil {
		if own.StandsBy {
			return own.Owner != ""
		}
		return own.Unreachable == nil && !own.LeaseSet.Published.IsZero()
	}
	leader := n.Balancer()
	return leader != nil && leader.Status().GetNetDb().GetFoundMs() > 0
}

// failure is the first error that ended a part, nil if there was none.
func (n *Node) failure() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.failed
}

// Done is closed when a part, such as the service, ended with an error. The
// others go on: it is time to Close the Node, which returns that error.
func (n *Node) Done() <-chan struct{} { return n.done }

// Balancer is the one that leads. It is nil while none in this process does: for
// a moment with several, always with those of Config.Cluster.
func (n *Node) Balancer() *balancer.Balancer { return n.leadership.leader() }

// Host is the backend's host, to ask for its Stats; the first of Config.Backends.
func (n *Node) Host() *backend.Host { return n.host }

// Frontend is the frontend of a router, nil if there is none of that name.
func (n *Node) Frontend(name string) *frontend.Frontend {
	if r := n.frontends[name]; r != nil {
		return r.Frontend
	}
	return nil
}

// Drain takes a router out of service before maintenance, or puts it back:
// newcomers go to the others from now on, and what it serves goes on until
// Policy.DrainLimit has passed. The router must be a member and not the last
// one; the error says if it is not, or which ones there are. Of routers of Onelease
// visitors notice nothing: they are answered by the others at once, and what still comes
// by this one is served for as long as it runs.
func (n *Node) Drain(name string, on bool) error {
	switch o := n.leadership.(type) {
	case *ownRouters:
		return o.drain(name, on)
	case *clustered:
		if owned := o.current(); owned != nil {
			return owned.drain(name, on)
		}
		return fmt.Errorf("drain %s: %w: ask there", name, errStandsBy)
	}
	b := n.Balancer()
	if b == nil {
		return fmt.Errorf("drain %s: %w: ask the cluster, with \"onelease cluster drain\"", name, ledger.ErrNotLeader)
	}
	return b.Drain(name, on)
}

// KillFrontend ends one frontend for good and waits until it has ended: its
// router loses the session, and its remotes go to the others.
func (n *Node) KillFrontend(name string) {
	if r := n.frontends[name]; r != nil {
		r.end()
	}
}

// Close ends all parts and returns the first error that ended one of them
// before. The backend goes first, so that what it still sends has a way out: the
// service's context ends, and it has Config.Patience to finish what is open. Then
// go the frontends, then the balancer that they report to.
func (n *Node) Close() error {
	n.once.Do(n.close)
	return n.failure()
}

// HandOver has another backend of the Cluster own the Destination from now on, above routers of
// Onelease: in a moment without streams, or after 5 s. Those that are open end. It does nothing for
// other Nodes, and while none can take over. Close does it too.
func (n *Node) HandOver() {
	if o, ok := n.leadership.(*clustered); ok {
		o.resign(n.host)
	}
}

func (n *Node) close() {
	n.closing.Store(true)
	n.HandOver()
	n.endBackends()
	for _, r := range n.frontends {
		r.stop()
	}
	for _, r := range n.frontends {
		r.end()
	}
	n.note("balancers", n.leadership.end())
}

// A Backend is one of several that serve the Destination side by side: each new
// visitor goes to one of them, and if that is lost only its own streams are. In one
// process that shows what happens, and protects from nothing.
type Backend struct {
	// Name, Weight and Standby are those of backend.Config.
	Name    string
	Weight  int
	Standby bool
	// Service runs on it.
	Service backend.Service
}

// errRemoteBackend says that a backend of a Cluster needs a certificate of its own.
var errRemoteBackend = fmt.Errorf("%w: one more backend in the Node of a Cluster: invite it, and Start another Node with its directory", ErrConfig)

// A worker is a backend that runs. Its lines are what kill cuts.
type worker struct {
	host   *backend.Host
	ctx    context.Context
	stop   context.CancelCauseFunc
	served chan struct{} // closed when its service has ended

	mu     sync.Mutex
	killed bool
	lines  map[string]net.Conn // the last to each frontend
}

// startBackends makes what all backends have in common, and starts those of cfg.
func (n *Node) startBackends(ctx context.Context, cfg Config) error {
	n.workers = map[string]*worker{}
	n.common = backend.Config{Logger: cfg.Logger}
	if cfg.Keys != nil {
		n.common.Destination = cfg.Keys.Destination
	}
	if err := n.leadership.backend(ctx, &n.common); err != nil {
		return fmt.Errorf("backend: %w", err)
	}
	for _, r := range cfg.Routers {
		if r.Member || r.Refuge {
			n.common.Frontends = append(n.common.Frontends, backend.Frontend{Name: r.Name, Dial: n.frontends[r.Name].DialSAM})
		}
	}
	backends := cfg.Backends
	if len(backends) == 0 {
		service := cfg.Service
		if service == nil {
			service = backend.ServiceFunc(untilClosed)
		}
		backends = []Backend{{Name: n.common.Name, Service: service}}
	}
	var workers []*worker
	for _, b := range backends {
		w, err := n.startBackend(b)
		if err != nil {
			return err
		}
		workers = append(workers, w)
	}
	go func() {
		defer close(n.served)
		for _, w := range workers {
			<-w.served
		}
	}()
	return nil
}

// untilClosed is the Service of a Node without one: the program itself listens and dials.
func untilClosed(ctx context.Context, _ backend.Node) error {
	<-ctx.Done()
	return nil
}

// startBackend starts one, and has its service run until it is killed or the Node
// is closed.
func (n *Node) startBackend(b Backend) (*worker, error) {
	old := n.worker(b.Name)
	if old != nil && old.isKilled() {
		<-old.served
	}
	w := &worker{served: make(chan struct{}), lines: map[string]net.Conn{}}
	w.ctx, w.stop = context.WithCancelCause(context.Background())
	var err error
	if w.host, err = backend.NewHost(w.config(n.common, b)); err != nil {
		return nil, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.workers[b.Name] != old || old != nil && !old.isKilled() {
		return nil, fmt.Errorf("%w: a backend of the name %q runs", ErrConfig, b.Name)
	}
	n.workers[b.Name] = w
	if n.host == nil {
		n.host = w.host
	}
	go func() {
		defer close(w.served)
		n.note("backend", backend.Run(w.ctx, w.host, b.Service))
	}()
	return w, nil
}

// config is that of b, whose connections w can cut.
func (w *worker) config(common backend.Config, b Backend) backend.Config {
	cfg := common
	cfg.Name, cfg.Weight, cfg.Standby = b.Name, b.Weight, b.Standby
	cfg.Frontends = nil
	for _, f := range common.Frontends {
		dial, name := f.Dial, cmp.Or(f.Name, f.Addr)
		f.Dial = func(ctx context.Context) (net.Conn, error) { return w.dial(ctx, name, dial) }
		cfg.Frontends = append(cfg.Frontends, f)
	}
	return cfg
}

// AddBackend starts one more backend, beside Config.Backends or one that was killed.
// Not with a Cluster.
func (n *Node) AddBackend(b Backend) error {
	switch n.leadership.(type) {
	case *remote, *clustered:
		return errRemoteBackend
	}
	if b.Name == "" || b.Service == nil {
		return fmt.Errorf("%w: a Backend without a Name or a Service", ErrConfig)
	}
	_, err := n.startBackend(b)
	return err
}

// Backend is the host of one of Config.Backends or AddBackend, to ask for its Stats
// or to Drain it; nil if there is none of that name.
func (n *Node) Backend(name string) *backend.Host {
	if w := n.worker(name); w != nil {
		return w.host
	}
	return nil
}

func (n *Node) worker(name string) *worker {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.workers[name]
}

// KillBackend ends one as kill -9 would: its connections are cut before it can say
// anything. It does not wait for its service, and does nothing if there is none.
func (n *Node) KillBackend(name string) {
	if w := n.worker(name); w != nil {
		w.kill()
		w.stop(nil)
	}
}

func (w *worker) dial(ctx context.Context, frontend string, dial func(context.Context) (net.Conn, error)) (net.Conn, error) {
	conn, err := dial(ctx)
	if err != nil {
		return nil, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.killed {
		conn.Close()
		return nil, errKilled
	}
	w.lines[frontend] = conn
	return conn, nil
}

var errKilled = errors.New("the backend was killed")

func (w *worker) kill() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.killed = true
	for _, conn := range w.lines {
		conn.Close()
	}
}

func (w *worker) isKilled() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.killed
}

// ErrPatience says that the service went on after it was told to end. Its streams are
// cut; it is left running.
var ErrPatience = errors.New("it still ran when Config.Patience was over")

// parting is what is left of the patience when services must have ended.
const parting = 15 * time.Second

// ending tells services how long they may take if Config.Patience was set to more than the
// default, which applies when no limit is set.
func (n *Node) ending() error {
	if n.patience <= patience {
		return nil
	}
	return &backend.Ending{Limit: n.patience - parting}
}

// endBackends tells all services to end, and waits for as long as they may take.
func (n *Node) endBackends() {
	n.mu.Lock()
	workers := maps.Clone(n.workers)
	n.mu.Unlock()
	for _, w := range workers {
		w.stop(n.ending())
	}
	timer := time.NewTimer(n.patience)
	defer timer.Stop()
	for _, w := range workers {
		select {
		case <-w.served:
		case <-timer.C:
			n.note("service", ErrPatience)
			return
		}
	}
}

// A logHandler is of all parts of a Node. While that closes, its parts lose one another: that
// is as planned, and no warning.
type logHandler struct {
	slog.Handler
	least   slog.Level
	closing *atomic.Bool
}

// newLog is a logger that passes all on to log, or warnings and errors to slog.Default if log
// is nil.
func newLog(log *slog.Logger, closing *atomic.Bool) *slog.Logger {
	if log == nil {
		return slog.New(logHandler{slog.Default().Handler(), slog.LevelWarn, closing})
	}
	return slog.New(logHandler{log.Handler(), math.MinInt, closing})
}

func (h logHandler) level(l slog.Level) slog.Level {
	if l < slog.LevelError && h.closing.Load() {
		return min(l, slog.LevelInfo)
	}
	return l
}

// Enabled implements slog.Handler.
func (h logHandler) Enabled(ctx context.Context, l slog.Level) bool {
	l = h.level(l)
	return l >= h.least && h.Handler.Enabled(ctx, l)
}

// Handle implements slog.Handler.
func (h logHandler) Handle(ctx context.Context, r slog.Record) error {
	r.Level = h.level(r.Level)
	return h.Handler.Handle(ctx, r)
}

// WithAttrs implements slog.Handler.
func (h logHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	h.Handler = h.Handler.WithAttrs(attrs)
	return h
}

// WithGroup implements slog.Handler.
func (h logHandler) WithGroup(name string) slog.Handler {
	h.Handler = h.Handler.WithGroup(name)
	return h
}

// KeysFile is what a Node without Config.Keys keeps them in, in Config.Dir: a key file as
// i2p.ReadKeyFile reads it.
const KeysFile = "destination.dat"

// ErrKeysLost says that Config.Dir has the state of a Destination and not its keys, and that
// none were given. It is an ErrConfig.
var ErrKeysLost = fmt.Errorf("%w: the state of a Destination is there, and not its keys", ErrConfig)

// keptKeys are those in dir. They are made if there are none and dir is fresh. If it
// has the state of a Destination, whose keys were given before, or are lost, a new
// one would be another address, which nobody knows.
func keptKeys(dir string, fresh bool) (*i2p.Keys, error) {
	path := filepath.Join(dir, KeysFile)
	keys, err := i2p.ReadKeyFile(path)
	switch {
	case err == nil:
		return keys, i2p.CheckKeyFile(path)
	case !errors.Is(err, fs.ErrNotExist):
		return nil, err
	case !fresh:
		return nil, fmt.Errorf("%w: %s has no %s: set Keys, put the file back, or use another Dir for a new Destination", ErrKeysLost, dir, KeysFile)
	}
	if keys, err = i2p.GenerateKeys(); err != nil {
		return nil, err
	}
	return keys, i2p.WriteKeyFile(path, keys, i2p.KeyBinary)
}

// Run runs all parts of a Destination with its Service until ctx ends, or the
// service does. Config says which of its fields can be left out.
//
// When ctx ends, so does that of the service, which has Config.Patience to finish
// what is open; nil is returned then. Else it is the first error that ended a part.
// The errors before anything runs are ErrConfig, and those of the file system.
func Run(ctx context.Context, cfg Config) error {
	if cfg.Service == nil && len(cfg.Backends) == 0 {
		return fmt.Errorf("%w: Service is not set: make one by backend.HTTP or backend.Listener, or Start a Node and Listen", ErrConfig)
	}
	node, err := Start(cfg)
	if err != nil {
		return err
	}
	select {
	case <-ctx.Done():
	case <-node.Done():
	case <-node.served:
	}
	return node.Close()
}

var _ backend.Node = (*Node)(nil)
