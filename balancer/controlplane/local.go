package controlplane

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/dialer"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
)

// A LocalConfig configures a Local.
type LocalConfig struct {
	// Dir holds a subdirectory for each node.
	Dir string
	// Balancers is the number of balancers, 1 to 9.
	Balancers int
	// Keys are the Destination's keys. They are not stored in Dir.
	Keys   *i2p.Keys
	Policy balancer.Policy
	// Preset is the cluster's timing; LAN if zero, since the balancers share a process.
	Preset raftstate.Preset
	// LookEvery has the same meaning as in Config.
	LookEvery time.Duration
	Logger    *slog.Logger
	// Configure, if set, may change a balancer's Config at each start, such as its Dial or Now.
	Configure func(name string, c *Config)
}

// A Local is a whole cluster in one process, with in-memory connections, for tests and failover
// demonstrations. It can serve as assembly.Spec.Balancers.
type Local struct {
	cfg LocalConfig

	mu        sync.Mutex
	nodes     []*Node
	listeners map[string]*memconn.Listener
}

// StartLocal creates a cluster in Dir, or starts the existing one. It returns when all balancers
// are members.
func StartLocal(ctx context.Context, cfg LocalConfig) (*Local, error) {
	if cfg.Balancers < 1 || cfg.Balancers > 9 {
		return nil, fmt.Errorf("%d balancers: want 1 to 9: %w", cfg.Balancers, ErrInvalid)
	}
	if _, err := os.Stat(filepath.Join(cfg.Dir, ledger.SoloFile)); err == nil {
		return nil, fmt.Errorf("%s is the directory of a standalone balancer (%s): use another one: %w", cfg.Dir, ledger.SoloFile, ErrExists)
	}
	cfg.Preset = cmp.Or(cfg.Preset, raftstate.LAN())
	l := &Local{cfg: cfg, listeners: map[string]*memconn.Listener{}}
	// Existing balancers start first: there is no leader before a majority runs.
	for _, add := range []func(context.Context, string) error{l.startExisting, l.addNew} {
		for i := range cfg.Balancers {
			if err := add(ctx, fmt.Sprintf("b%d", i+1)); err != nil {
				l.Close()
				return nil, fmt.Errorf("balancer %d: %w", i+1, err)
			}
		}
	}
	return l, nil
}

// startExisting starts a balancer if its directory exists.
func (l *Local) startExisting(_ context.Context, name string) error {
	dir := l.dirOf(pki.Balancer, name)
	if _, err := nodedir.Read(dir); err != nil {
		return nil
	}
	return l.start(dir, localAddr(name))
}

// addNew creates and starts a balancer unless it exists, and waits until it is a voter.
func (l *Local) addNew(ctx context.Context, name string) (err error) {
	dir := l.dirOf(pki.Balancer, name)
	addr := localAddr(name)
	if _, readErr := nodedir.Read(dir); readErr != nil {
		if name == "b1" {
			err = Init(InitConfig{Dir: dir, ID: name, Address: addr, Keys: l.cfg.Keys})
		} else {
			err = l.join(ctx, &clusterpb.InviteRequest{Role: string(pki.Balancer), Name: name}, dir, addr)
		}
		if err == nil {
			err = l.start(dir, addr)
		}
	}
	if err != nil {
		return err
	}
	return l.await(ctx, func(m *clusterpb.MembersReply) bool { return m.GetLeader() != "" && isVoter(m, name) })
}

func isVoter(m *clusterpb.MembersReply, name string) bool {
	for _, member := range m.GetMembers() {
		if member.GetId() == name {
			return member.GetVoter()
		}
	}
	return false
}

func (l *Local) start(dir, addr string) error {
	ln := memconn.Listen(addr)
	config := Config{
		Dir:       dir,
		Listener:  ln,
		Dial:      l.Dial,
		Policy:    l.cfg.Policy,
		Preset:    l.cfg.Preset,
		LookEvery: l.cfg.LookEvery,
		Logger:    l.cfg.Logger,
		inProcess: true,
	}
	if l.cfg.Configure != nil {
		l.cfg.Configure(filepath.Base(dir), &config)
	}
	node, err := Start(config)
	if err != nil {
		return err
	}
	l.mu.Lock()
	l.nodes = append(slices.DeleteFunc(l.nodes, func(n *Node) bool { return n.Name() == node.Name() }), node)
	l.listeners[addr], l.listeners[node.Address()] = ln, ln // the directory may name another address
	l.mu.Unlock()
	return node.Unlock(l.cfg.Keys)
}

// Restart starts a balancer that was stopped, for example by Kill.
func (l *Local) Restart(name string) error {
	return l.start(l.dirOf(pki.Balancer, name), localAddr(name))
}

func localAddr(name string) string { return name + ":7660" }

// Operate waits for a leader, and connects to it as an operator.
func (l *Local) Operate(ctx context.Context) (*Conn, error) {
	operator, err := l.operator()
	if err != nil {
		return nil, err
	}
	leader, err := operator.Leader(ctx)
	for errors.Is(err, ErrNoLeader) && retry.Sleep(ctx, checkInterval/20) { // an election is in progress
		leader, err = operator.Leader(ctx)
	}
	return leader, err
}

// join invites a node and redeems the invitation.
func (l *Local) join(ctx context.Context, request *clusterpb.InviteRequest, dir, addr string) error {
	leader, err := l.Operate(ctx)
	if err != nil {
		return err
	}
	defer leader.Close()
	reply, err := leader.Invite(ctx, request)
	if err != nil {
		return plainError(err)
	}
	token, err := pki.ParseToken(reply.GetToken())
	if err != nil {
		return err
	}
	return Join(ctx, JoinConfig{Dir: dir, Address: addr, Token: token, Dial: l.Dial})
}

func (l *Local) dirOf(role pki.Role, name string) string {
	if role == pki.Balancer {
		return filepath.Join(l.cfg.Dir, name)
	}
	return filepath.Join(l.cfg.Dir, string(role)+"-"+name)
}

// client returns a Client with the first balancer's certificate.
func (l *Local) client() *Client {
	return &Client{creds: l.Nodes()[0].creds, addrs: l.Addresses(), dial: l.Dial}
}

// operator returns a Client with operator rights, using a certificate issued by a running balancer.
func (l *Local) operator() (*Client, error) {
	for _, n := range l.Nodes() {
		if n.ctx.Err() != nil {
			continue
		}
		creds, err := newOperatorCreds(n.creds.Credentials(), n.signOperatorCert)
		if err != nil {
			return nil, plainError(err)
		}
		return &Client{creds: pki.Static(creds), addrs: l.Addresses(), dial: l.Dial}, nil
	}
	return nil, ErrNoLeader
}

// await polls the members until ok returns true.
func (l *Local) await(ctx context.Context, ok func(*clusterpb.MembersReply) bool) error {
	for {
		m, err := l.client().Members(ctx)
		if err == nil && ok(m) {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("cluster not ready: %w", context.Cause(ctx))
		case <-l.Nodes()[0].store.LeaderChanged():
		case <-time.After(checkInterval / 20):
		}
	}
}

// Join returns the credentials of a frontend or backend. The first call for a name gets them from
// the cluster.
func (l *Local) Join(ctx context.Context, role pki.Role, name string) (*pki.Reloader, error) {
	dir := l.dirOf(role, name)
	if _, err := nodedir.Read(dir); err != nil {
		if err := l.join(ctx, &clusterpb.InviteRequest{Role: string(role), Name: name}, dir, ""); err != nil {
			return nil, err
		}
	}
	return pki.NewReloader(dir)
}

// JoinBackend returns the directory of a backend of the named Destination, for onelease.Cluster.Dir.
// The first call creates it.
func (l *Local) JoinBackend(ctx context.Context, destination, name string) (dir string, err error) {
	if dir = l.dirOf(pki.Backend, name); destination != FirstDestination {
		dir += "@" + destination
	}
	if _, readErr := nodedir.Read(dir); readErr != nil {
		err = l.join(ctx, &clusterpb.InviteRequest{
			Role:        string(pki.Backend),
			Name:        name,
			Destination: destination,
		}, dir, "")
	}
	return dir, err
}

// Dial connects to a balancer.
func (l *Local) Dial(ctx context.Context, addr string) (net.Conn, error) {
	l.mu.Lock()
	ln := l.listeners[addr]
	l.mu.Unlock()
	if ln == nil {
		return nil, fmt.Errorf("no balancer at %s", addr)
	}
	return ln.Dial(ctx)
}

// Nodes returns all balancers that were started.
func (l *Local) Nodes() []*Node {
	l.mu.Lock()
	defer l.mu.Unlock()
	return append([]*Node(nil), l.nodes...)
}

// Addresses returns the addresses of all balancers.
func (l *Local) Addresses() []string {
	var addrs []string
	for _, n := range l.Nodes() {
		addrs = append(addrs, n.Address())
	}
	return addrs
}

// Leader returns the leader, or nil while there is none.
func (l *Local) Leader() *Node {
	for _, n := range l.Nodes() {
		if b := n.Balancer(); b != nil && b.Status().GetLeader() {
			return n
		}
	}
	return nil
}

// Balancer returns the leader's balancer.Balancer, or nil while there is none.
func (l *Local) Balancer() *balancer.Balancer {
	if node := l.Leader(); node != nil {
		return node.Balancer()
	}
	return nil
}

// Control returns the addresses and certificate with which the named frontend reaches the
// balancers.
func (l *Local) Control(ctx context.Context, name string) (dialer.Config, error) {
	creds, err := l.Join(ctx, pki.Frontend, name)
	if err != nil {
		return dialer.Config{}, err
	}
	return dialer.Config{
		Balancers: l.Addresses(),
		Dial:      l.Dial,
		TLS:       pki.ClientTLS(creds, pki.Balancer, ""),
	}, nil
}

// Issued returns the term and sequence number of the newest LeaseSet known to any balancer.
func (l *Local) Issued() (term, seq uint64) {
	for _, n := range l.Nodes() {
		for _, d := range n.store.State().Destinations {
			if d.LastSeq > seq {
				term, seq = d.LastTerm, d.LastSeq
			}
		}
	}
	return term, seq
}

// Close stops all balancers, the leader last, so that there is no election.
func (l *Local) Close() error {
	var errs []error
	leader := l.Leader()
	for _, n := range l.Nodes() {
		if n != leader {
			errs = append(errs, n.shutdown())
		}
	}
	if leader != nil {
		errs = append(errs, leader.shutdown())
	}
	return errors.Join(errs...)
}
