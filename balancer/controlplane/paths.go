package controlplane

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/internal/beat"
	"github.com/onelease/onelease/internal/retry"
)

// Raft's followers first call each other in the election that needs them. Each voter therefore probes its path to
// every other one that the leader lists as up, and reports the results for the status. Nothing else acts on them.
//
//	unchecked --a probe succeeds--> reached <--a probe succeeds---.
//	    '------------------------------'--maxFailedProbes in a row--> unreached
//
// A path is forgotten when its voter is listed as down, and is unchecked again after that voter's return.

const (
	probeInterval = time.Minute
	// probeTimeout outlasts Raft's own limits for a connection and a request, so a path that is only slow passes.
	probeTimeout    = 8 * time.Second
	probeRetryDelay = 5 * time.Second
	// maxFailedProbes take longer than the leader needs to list a stopped voter as down.
	maxFailedProbes = 3

	// Padding fills a packet, since a path with a wrong MTU loses only those. The first probe on a connection
	// also fills a jumbo frame.
	probePadding      = 1500
	firstProbePadding = 9000
)

// A pathWatch probes the paths from this balancer to the other voters.
type pathWatch struct {
	node *Node

	mu      sync.Mutex
	reached map[string]bool // by voter; an unchecked path has no entry
}

// A voterAddress is the end of a path.
type voterAddress struct{ name, address string }

func newPathWatch(n *Node) *pathWatch { return &pathWatch{node: n, reached: map[string]bool{}} }

// run watches each path that the node list calls for, until the node stops.
func (w *pathWatch) run() {
	stops := map[voterAddress]func(){}
	for beat.Sleep(w.node.ctx, checkInterval) {
		list := w.node.Nodes()
		if !roster.HasStates(list) {
			continue // an election changes no path
		}

		voters := votersToProbe(list, w.node.info.Name)
		for voter, stop := range stops {
			if !slices.Contains(voters, voter) {
				stop()
				delete(stops, voter)
			}
		}
		for _, voter := range voters {
			if stops[voter] == nil {
				stops[voter] = w.start(voter)
			}
		}
	}
}

// votersToProbe returns the other voters that could take part in an election, if self could too.
func votersToProbe(list *nodepb.NodeList, self string) (others []voterAddress) {
	takesPart := false
	for _, b := range roster.OfRole(list, pki.Balancer) {
		switch {
		case !roster.CanVote(b):
		case b.GetName() == self:
			takesPart = true
		default:
			others = append(others, voterAddress{b.GetName(), b.GetAddress()})
		}
	}
	if !takesPart {
		return nil
	}
	return others
}

// start watches one path. The function that it returns ends that, and forgets the path.
func (w *pathWatch) start(voter voterAddress) (stop func()) {
	ctx, cancel := context.WithCancel(w.node.ctx)
	w.node.running.Go(func() { w.watch(ctx, voter) })
	return func() {
		cancel()
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.reached, voter.name)
	}
}

func (w *pathWatch) watch(ctx context.Context, voter voterAddress) {
	p := &prober{node: w.node, voter: voter}
	defer p.disconnect()

	failures := 0
	for delay := time.Duration(0); retry.Sleep(ctx, delay); {
		err := p.probe(ctx)
		delay = probeRetryDelay
		switch {
		case err == nil:
			failures = 0
			delay = probeInterval
			w.record(ctx, voter, nil)
		case !roster.HasStates(w.node.Nodes()): // the voter may be down
			failures = 0
		default:
			failures++
		}
		if failures >= maxFailedProbes {
			w.record(ctx, voter, err)
		}
	}
}

// record stores the state of a path, unless its watch has ended, and logs a change.
func (w *pathWatch) record(ctx context.Context, voter voterAddress, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if ctx.Err() != nil {
		return
	}

	reached, isChecked := w.reached[voter.name]
	wasUnreached := isChecked && !reached
	w.reached[voter.name] = err == nil
	switch {
	case err != nil && !wasUnreached:
		w.node.cfg.Logger.Warn("cannot connect to another voter, which the leader reaches", "peer", voter.name, "addr", voter.address, "err", err)
	case err == nil && wasUnreached:
		w.node.cfg.Logger.Info("path to another voter restored", "peer", voter.name)
	}
}

// report returns the states of the paths.
func (w *pathWatch) report() *nodepb.Paths {
	w.mu.Lock()
	defer w.mu.Unlock()
	paths := &nodepb.Paths{}
	for _, name := range slices.Sorted(maps.Keys(w.reached)) {
		if w.reached[name] {
			paths.Reached = append(paths.Reached, name)
		} else {
			paths.Unreached = append(paths.Unreached, name)
		}
	}
	return paths
}

// A prober calls one voter. It keeps its connection while that works, so an idle cluster needs no handshakes.
type prober struct {
	node  *Node
	voter voterAddress
	conn  *Conn // nil before the first probe, and after a failure
	sent  int   // the probes on conn
}

// probe sends one request, and waits for its echo.
func (p *prober) probe(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()

	prepare := p.knock
	if p.conn == nil {
		prepare = p.connect
	}
	if err := prepare(ctx); err != nil {
		return err
	}

	request := &nodepb.ProbeRequest{Padding: make([]byte, p.padding())}
	p.sent++

	_, err := p.conn.Nodes().Probe(ctx, request)
	if err == nil {
		return nil
	}
	p.disconnect()
	return plainError(err)
}

// padding returns the size of the next probe. The more voters there are, the fewer probes are large, so that a
// voter's idle traffic does not grow with them.
func (p *prober) padding() int {
	largeEvery := max(1, p.node.voters()/2)
	switch {
	case p.sent == 0:
		return firstProbePadding
	case p.sent%largeEvery == 0:
		return probePadding
	}
	return 0
}

// knock opens a further connection, and closes it unused. Most firewalls apply a new rule only to new connections,
// and an election needs those.
func (p *prober) knock(ctx context.Context) error {
	conn, err := p.node.cfg.Dial(ctx, p.voter.address)
	if err == nil {
		conn.Close()
	}
	return err
}

func (p *prober) connect(context.Context) (err error) {
	secure := pki.ClientTLS(p.node.creds, pki.Balancer, p.voter.name)
	secure.DynamicRecordSizingDisabled = true // or the padding could leave in small packets
	p.conn, err = connect(p.voter.address, p.node.cfg.Dial, secure)
	return err
}

func (p *prober) disconnect() {
	if p.conn != nil {
		p.conn.Close()
		p.conn = nil
		p.sent = 0
	}
}

// Probe implements nodepb.NodesServer.
func (nodeService) Probe(_ context.Context, r *nodepb.ProbeRequest) (*nodepb.ProbeReply, error) {
	return &nodepb.ProbeReply{Padding: r.GetPadding()}, nil
}
