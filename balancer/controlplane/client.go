package controlplane

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/dialer"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/renew"
	"github.com/onelease/onelease/cluster/revoke"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/internal/userfile"
)

// A Client sends requests to the balancers of a cluster, with the certificate in a node's
// directory.
type Client struct {
	dir    string
	creds  *pki.Reloader
	addrs  []string
	pinned bool // addrs were given by the caller
	dial   DialFunc
}

// NewClient reads a node's directory. Without balancers it uses the addresses in the directory.
// The errors are ErrInvalid and those of package pki.
func NewClient(dir string, balancers ...string) (*Client, error) {
	info, err := nodedir.Read(dir)
	if err != nil {
		return nil, err
	}
	creds, err := pki.NewReloader(dir)
	if err != nil {
		return nil, err
	}
	pinned := len(balancers) > 0
	if !pinned {
		balancers = slices.Clone(info.Balancers)
		if info.Address != "" {
			others := slices.DeleteFunc(balancers, func(addr string) bool { return addr == info.Address })
			balancers = append([]string{info.Address}, others...)
		}
	}
	if len(balancers) == 0 {
		return nil, fmt.Errorf("no balancer address is known: specify one: %w", ErrInvalid)
	}
	return &Client{dir: dir, creds: creds, addrs: balancers, pinned: pinned, dial: dialTCP}, nil
}

// requestTimeout limits a request to one balancer, including the dial, so that the others are tried
// if it is unreachable.
const requestTimeout = 5 * time.Second

// A Conn is a connection to one balancer.
type Conn struct {
	clusterpb.ClusterClient
	Control controlpb.ControlClient
	addr    string
	conn    *grpc.ClientConn
}

// Close closes the connection.
func (c *Conn) Close() error { return c.conn.Close() }

// To returns a connection to the balancer at addr, which is opened with the first request.
func (c *Client) To(addr string) (*Conn, error) {
	return connect(addr, c.dial, pki.ClientTLS(c.creds, pki.Balancer, ""))
}

func connect(addr string, dial DialFunc, tlsConfig *tls.Config) (*Conn, error) {
	conn, err := dialer.Dialer{Dial: dial, TLS: tlsConfig}.Connect(addr)
	if err != nil {
		return nil, err
	}
	return &Conn{clusterpb.NewClusterClient(conn), controlpb.NewControlClient(conn), addr, conn}, nil
}

// Members returns the cluster's members. It prefers the leader's view, since only the leader knows
// which members are unreachable.
func (c *Client) Members(ctx context.Context) (*clusterpb.MembersReply, error) {
	reply, err := c.anyMembers(ctx)
	if err != nil || reply.GetLeaderAddress() == "" || reply.GetLeader() == reply.GetSelf() {
		return reply, err
	}
	if leaderReply, err := c.membersAt(ctx, reply.GetLeaderAddress()); err == nil {
		return leaderReply, nil
	}
	return reply, nil
}

// membersAt requests the members from the balancer at addr.
func (c *Client) membersAt(ctx context.Context, addr string) (*clusterpb.MembersReply, error) {
	return askAt(ctx, c, addr, func(ctx context.Context, conn *Conn) (*clusterpb.MembersReply, error) {
		return conn.Members(ctx, &clusterpb.MembersRequest{})
	})
}

// askAt makes one request to the balancer at addr, on a new connection.
func askAt[Reply any](ctx context.Context, c *Client, addr string, request func(context.Context, *Conn) (*Reply, error)) (*Reply, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	conn, err := c.To(addr)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return request(ctx, conn)
}

// anyMembers queries the balancers until a reply names a leader.
func (c *Client) anyMembers(ctx context.Context) (*clusterpb.MembersReply, error) {
	return askInTurn(ctx, c.addrs, c.membersAt, func(r *clusterpb.MembersReply) bool { return r.GetLeaderAddress() != "" })
}

// Nodes returns the node list, for use by the packages of this module. It works without a leader,
// and then prefers a balancer that knows when the Destinations expire.
func (c *Client) Nodes(ctx context.Context) (*nodepb.NodeList, error) {
	listAt := func(ctx context.Context, addr string) (*nodepb.NodeList, error) {
		return askAt(ctx, c, addr, func(ctx context.Context, conn *Conn) (*nodepb.NodeList, error) {
			return conn.Nodes().List(ctx, &nodepb.ListRequest{})
		})
	}
	return askInTurn(ctx, c.addrs, listAt, func(l *nodepb.NodeList) bool { return l.GetLeader() != "" || roster.HasOutlook(l) })
}

// askInTurn is dialer.AskInTurn with plain errors.
func askInTurn[R any](ctx context.Context, addrs []string, ask func(context.Context, string) (*R, error), final func(*R) bool) (*R, error) {
	return dialer.AskInTurn(ctx, addrs, func(ctx context.Context, addr string) (*R, error) {
		reply, err := ask(ctx, addr)
		return reply, plainError(err)
	}, final)
}

// Leader connects to the leader. The errors are ErrNoLeader and those of the connections.
func (c *Client) Leader(ctx context.Context) (*Conn, error) {
	reply, err := c.anyMembers(ctx)
	if err != nil {
		return nil, err
	}
	if reply.GetLeaderAddress() == "" {
		return nil, fmt.Errorf("%w: a majority of the voters must be up", ErrNoLeader)
	}
	return c.To(reply.GetLeaderAddress())
}

// enterTimeout is the timeout for becoming a member. It allows for the transfer of the state, which
// is a few megabytes at most.
const enterTimeout = 30 * time.Second

// becomeMember asks the leader to make this balancer a member.
func (c *Client) becomeMember(ctx context.Context, request *clusterpb.EnterRequest) error {
	leader, err := c.Leader(ctx)
	if err != nil {
		return err
	}
	defer leader.Close()
	ctx, cancel := context.WithTimeout(ctx, enterTimeout)
	defer cancel()
	_, err = leader.Enter(ctx, request)
	return plainError(err)
}

// Plain removes gRPC's wrapping from the error of a request. The result wraps ErrRefused if a
// balancer refused the request.
func Plain(err error) error { return plainError(err) }

func plainError(err error) error {
	s, ok := status.FromError(err)
	if err == nil || !ok {
		return err
	}
	switch s.Code() {
	case codes.Unavailable, codes.DeadlineExceeded, codes.Canceled:
		return errors.New(trimGRPC(s.Message()))
	}
	refusal := fmt.Errorf("%w: %s", ErrRefused, s.Message())
	if revoke.IsRemoval(err) {
		return userfile.Mark(refusal, revoke.ErrRemoved)
	}
	return refusal
}

// trimGRPC removes gRPC's wrapping from the message of a failed connection.
func trimGRPC(message string) string {
	if inner, ok := strings.CutPrefix(message, `connection error: desc = "transport: `); ok {
		message = strings.TrimSuffix(inner, `"`)
	}
	return strings.TrimPrefix(message, "Error while dialing: ")
}

const (
	// leaderTimeout is how long AwaitLeader waits for a leader: an election takes about 3 s, and twice
	// as long between continents, where reaching the winner takes 3 s more.
	leaderTimeout = 10 * time.Second
	// retryDelay is the delay between two attempts.
	retryDelay = 100 * time.Millisecond
)

// AwaitLeader connects to the leader and confirms its leadership. It retries during an election, or
// if the leader that others name is unreachable. The error is ErrNoLeader with the reason, or
// explains why no balancer answers.
func (c *Client) AwaitLeader(ctx context.Context) (*Conn, error) {
	waitCtx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	returned := make(chan struct{})
	defer close(returned)
	type result struct {
		conn *Conn
		err  error
	}
	results := make(chan result)
	attempt := func() {
		conn, err := c.confirmedLeader(waitCtx)
		if deadline, _ := waitCtx.Deadline(); time.Until(deadline) <= 0 {
			<-waitCtx.Done() // gRPC can notice the deadline before the context does
		}

		select {
		case results <- result{conn, err}:
		case <-returned:
			if conn != nil {
				conn.Close()
			}
		}
	}
	var lastErr error
	next := time.NewTimer(0)
	defer next.Stop()
	for pending := 0; ; {
		select {
		case <-next.C:
			pending++
			go attempt()
			if waitCtx.Err() == nil {
				next.Reset(2 * dialer.HedgeDelay) // the leader that this attempt waits for may hang
			}
		case r := <-results:
			pending--
			switch {
			case r.err == nil || (waitCtx.Err() == nil && !errors.Is(r.err, ErrNoLeader)):
				return r.conn, r.err
			case waitCtx.Err() == nil:
				lastErr = r.err
				next.Reset(retryDelay)
			case pending == 0 || errors.Is(r.err, ErrNoLeader):
				return nil, cmp.Or(lastErr, r.err)
			default:
				next.Stop()
			}
		}
	}
}

// confirmedLeader connects to the leader and checks that it leads.
func (c *Client) confirmedLeader(ctx context.Context) (*Conn, error) {
	conn, err := c.Leader(ctx)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	reply, err := conn.Members(ctx, &clusterpb.MembersRequest{})
	if err == nil && reply.GetSelf() == reply.GetLeader() {
		return conn, nil
	}
	conn.Close()
	if err != nil {
		return nil, fmt.Errorf("%w: reported leader %s does not answer: %w", ErrNoLeader, conn.addr, plainError(err))
	}
	return nil, fmt.Errorf("%w: reported leader %s is not leading", ErrNoLeader, conn.addr)
}

// KeepRenewed keeps the certificate and the balancers' addresses current until ctx is canceled.
// Balancers do not use it, because they renew their certificates themselves.
func (c *Client) KeepRenewed(ctx context.Context, log *slog.Logger) { c.node().Maintain(ctx, log) }

func (c *Client) node() renew.Node {
	return renew.Node{Dir: c.dir, Credentials: c.creds, Balancers: c.addrs, Pinned: c.pinned, Dial: c.dial}
}

// Upkeep renews the certificate in the directory if at most a third of its lifetime is left, and
// updates the balancers' addresses there.
func (c *Client) Upkeep(ctx context.Context) error { return c.node().Upkeep(ctx) }

// Credentials returns the directory's credentials, which are reloaded after each renewal.
func (c *Client) Credentials() *pki.Reloader { return c.creds }

// Balancers returns the addresses of the balancers that the Client uses.
func (c *Client) Balancers() []string { return c.addrs }

// Discover returns the balancers' addresses as KeepRenewed has last stored them. It returns none if
// NewClient was given addresses.
func (c *Client) Discover() []string { return c.node().Stored() }

// renew renews the balancer's certificate when a third of its lifetime is left, provided that the
// balancer is a member.
func (n *Node) renew() {
	renew.Hourly(n.ctx, n.cfg.Logger, func() error {
		if !n.isMember(n.info.Name) {
			n.cfg.Logger.Debug("skipping certificate renewal: this balancer is not a member")
			return nil
		}
		return renew.Certificate(n.cfg.Dir, n.creds, n.sign)
	})
}

// sign signs the balancer's own certificate request. No other balancer will sign it, so a copy of
// this balancer's directory cannot be used to get a new certificate.
func (n *Node) sign(csr []byte) ([]byte, error) {
	ca, err := n.unlockedCA()
	if err != nil {
		return nil, plainError(err)
	}
	return ca.Sign(csr, n.info.Identity(), pki.DefaultLife)
}
