package controlplane

import (
	"context"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/onelease/onelease/cluster/dialer"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// TestNewBalancersArePushed checks that a node which knew only the first balancer is still in
// contact with the cluster when that balancer dies right after the others have joined.
func TestNewBalancersArePushed(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	r := newRig(t)
	r.form(1)
	client := testkit.Must(NewClient(r.join("backend", "web")))
	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	running.Go(func() { client.KeepRenewed(ctx, r.logger) })
	isUp := func() bool {
		backends := roster.OfRole(r.awaitLeader().Nodes(), pki.Backend)
		return len(backends) == 1 && backends[0].GetState() == nodepb.Node_STATE_UP
	}
	r.until("the backend is listed", isUp)
	r.add(1)
	r.add(2)
	r.until("the backend has stored three addresses", func() bool { return len(client.Discover()) == 3 })
	r.nodes[0].Kill()
	r.until("the backend reports to the next leader", isUp)
}

func TestReports(t *testing.T) {
	r := newRig(t)
	r.form(1)
	d, leader := dialer.Dialer{TLS: r.tlsOf(r.join("frontend", "east"))}, r.awaitLeader()
	follow := func(ctx context.Context, report *nodepb.Report) error {
		_, _, err := roster.Follow(ctx, d, leader.Address(), func() *nodepb.Report { return &nodepb.Report{Address: report.Address, Digest: report.Digest} }, func(*nodepb.NodeList) {})
		return err
	}
	wantCode(t, "an address with a newline", follow(t.Context(), &nodepb.Report{Address: "a\nb:1"}), codes.InvalidArgument, "address")
	wantCode(t, "a long digest", follow(t.Context(), &nodepb.Report{Digest: strings.Repeat("a", 65)}), codes.InvalidArgument, "digest")

	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	running.Go(func() { _ = follow(ctx, &nodepb.Report{Address: "0.0.0.0:7670"}) })
	r.until("the frontend is listed with the host that it connects from", func() bool {
		frontends := roster.OfRole(leader.Nodes(), pki.Frontend)
		return len(frontends) == 1 && frontends[0].GetAddress() == "127.0.0.1:7670"
	})

	_, err := r.leaderFor(r.join("guest", "sam")).Nodes().List(t.Context(), &nodepb.ListRequest{})
	wantCode(t, "List by a guest", err, codes.PermissionDenied)
	backend := r.leaderFor(r.join("backend", "web")).Nodes()
	if list := testkit.Must(backend.List(t.Context(), &nodepb.ListRequest{})); len(list.GetDestinations()) > 0 {
		t.Errorf("Destinations in a backend's list = %v, want none", list.GetDestinations())
	}
	_, err = backend.RemoveMachine(t.Context(), &nodepb.RemoveMachineRequest{Name: "east"})
	wantCode(t, "RemoveMachine by a backend", err, codes.PermissionDenied)
}

// TestHungBalancerDoesNotStallCommands checks that a command and its upkeep finish while the request
// to the first balancer is still unanswered.
func TestHungBalancerDoesNotStallCommands(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.form(1)
	const hung = "hung:7660"
	client := r.clientOf(r.join("operator", "alice"))
	client.addrs = append([]string{hung}, client.addrs...)
	client.dial = func(ctx context.Context, addr string) (net.Conn, error) {
		if addr == hung {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		return dialTCP(ctx, addr)
	}
	r.until("a command with a shorter timeout than one request finds the leader", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), requestTimeout-time.Second)
		defer cancel()
		conn, err := client.AwaitLeader(ctx)
		return err == nil && conn.Close() == nil && client.Upkeep(ctx) == nil
	})
}

// TestCommandWaitsForStartingBalancer checks that the command socket is open before the keys are
// decrypted, and that a request which arrives that early is answered.
func TestCommandWaitsForStartingBalancer(t *testing.T) {
	r := newRig(t)
	r.form(1)
	client := r.client()
	r.nodes[0].Kill()
	starting := &slowListener{Listener: listen(t), resume: make(chan struct{})}
	started := make(chan *Node)
	go func() {
		started <- testkit.Must(Start(Config{Dir: r.nodeDir(0), Listener: starting, Secret: r.secret, Logger: r.logger}))
	}()
	r.until("the socket exists", func() bool { return userfile.Exists(socketPath(r.nodeDir(0))) })
	time.AfterFunc(50*time.Millisecond, func() { close(starting.resume) })
	if _, err := client.Commander(t.Context()); err != nil {
		t.Errorf("Commander during the start: %v", err)
	}
	(<-started).Kill()
}

// A slowListener holds up the Start of a Node until resume is closed.
type slowListener struct {
	net.Listener
	resume chan struct{}
}

func (l *slowListener) Addr() net.Addr {
	<-l.resume
	return l.Listener.Addr()
}
