package controlplane

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/dialer"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/reloadpb"
	"github.com/onelease/onelease/cluster/visitorpb"
	"github.com/onelease/onelease/internal/accept"
)

// The protocols on a balancer's port, by ALPN.
const (
	alpnRaft = "onelease-raft/1"
	alpnGRPC = "h2"
)

const (
	// handshakeTimeout is how long a TLS handshake may take.
	handshakeTimeout = 5 * time.Second
	// joinTimeout is how long a client without a certificate may stay connected. Such a client can
	// only join.
	joinTimeout = 30 * time.Second
	// acceptDelay is the delay after a listener error, such as too many open files.
	acceptDelay = 10 * time.Millisecond
)

// A port accepts connections for raft and for the services on one listener.
type port struct {
	ln              net.Listener
	tls             *tls.Config
	log             *slog.Logger
	raft, grpc      *queue
	forward         func(net.Conn, tls.ConnectionState) // see Config.Forward
	observer        foreignCallObserver                 // may be nil
	unauthenticated accept.Limiter
	handshakes      sync.WaitGroup
	closed          chan struct{}

	mu    sync.Mutex
	conns map[net.Conn]client // all open connections; nil when closed
}

// A foreignCallObserver is a listener that wants to know when a member of another cluster calls, as a machine's does.
type foreignCallObserver interface {
	ObserveForeignCall(from net.Addr)
}

// A client is the other end of a connection.
type client struct {
	cert  *x509.Certificate // nil if it presented none
	since time.Time         // when cert was presented
}

func newPort(ln net.Listener, creds *pki.Reloader, forward func(net.Conn, tls.ConnectionState), log *slog.Logger) *port {
	protocols := []string{alpnRaft, alpnGRPC}
	if forward != nil {
		protocols = append(protocols, dialer.ForwardProtocol, dialer.MachineProtocol)
	}
	p := &port{
		ln:      accept.WithRetry(ln, log),
		tls:     pki.ServerTLS(creds, protocols...),
		forward: forward,
		log:     log,
		raft:    newQueue(ln.Addr()),
		grpc:    newQueue(ln.Addr()),
		closed:  make(chan struct{}),
		conns:   map[net.Conn]client{},
	}
	p.observer, _ = ln.(foreignCallObserver)
	p.handshakes.Go(p.accept)
	return p
}

func (p *port) accept() {
	for {
		conn, err := p.ln.Accept()
		if err != nil {
			if p.pause(err) {
				continue
			}
			return
		}
		if !p.track(conn) {
			return
		}
		p.unauthenticated.Add(conn)
		p.handshakes.Go(func() {
			if err := p.dispatch(conn); err != nil {
				p.log.Debug("connection rejected", "addr", conn.RemoteAddr(), "err", err)
				conn.Close()
				p.forget(conn)
			}
		})
	}
}

// pause waits for acceptDelay after a listener error. It returns false if the port is closed.
func (p *port) pause(err error) bool {
	select {
	case <-p.closed:
		return false
	case <-time.After(acceptDelay):
		p.log.Warn("cannot accept connection", "err", err)
		return true
	}
}

// dispatch does the TLS handshake and passes the connection to raft, gRPC or another member.
func (p *port) dispatch(raw net.Conn) error {
	conn := &trackedConn{Conn: tls.Server(raw, p.tls), port: p, raw: raw}
	ctx, cancel := context.WithTimeout(context.Background(), handshakeTimeout)
	defer cancel()
	if err := conn.HandshakeContext(ctx); err != nil {
		if p.observer != nil && isForeignCall(conn.ConnectionState(), err) {
			p.observer.ObserveForeignCall(raw.RemoteAddr())
		}
		return err
	}
	state := conn.ConnectionState()
	id, authenticated := pki.PeerIdentity(state)
	if authenticated {
		p.setCertificate(raw, state.PeerCertificates[0])
	} else {
		conn.joinTimer = time.AfterFunc(joinTimeout, func() { raw.Close() })
	}
	switch {
	case state.NegotiatedProtocol == alpnGRPC:
		return p.grpc.put(conn)
	case state.NegotiatedProtocol == alpnRaft && authenticated && id.Role == pki.Balancer:
		return p.raft.put(conn)
	case state.NegotiatedProtocol == dialer.ForwardProtocol && authenticated && id.Role == pki.Backend,
		state.NegotiatedProtocol == dialer.MachineProtocol && authenticated && id.Role == pki.Operator:
		p.forward(conn, state)
		return nil
	}
	return fmt.Errorf("%v may not use protocol %q", id, state.NegotiatedProtocol)
}

// isForeignCall reports whether a handshake has failed because a member of another cluster refused this one's
// certificate. Calls by gRPC do not count, since a browser or a port scanner also speaks HTTP/2.
func isForeignCall(state tls.ConnectionState, err error) bool {
	isMember := state.NegotiatedProtocol == alpnRaft || state.NegotiatedProtocol == dialer.ForwardProtocol
	op, ok := errors.AsType[*net.OpError](err)
	isAlert := ok && op.Op == "remote error" // crypto/tls exports no type for a peer's alert
	return isMember && isAlert
}

// track records an open connection, unless the port is closed.
func (p *port) track(conn net.Conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.conns == nil {
		conn.Close()
		return false
	}
	p.conns[conn] = client{}
	return true
}

// setCertificate records the certificate of an authenticated connection.
func (p *port) setCertificate(conn net.Conn, cert *x509.Certificate) {
	p.unauthenticated.Remove(conn)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.conns != nil {
		p.conns[conn] = client{cert, time.Now()}
	}
}

func (p *port) forget(conn net.Conn) {
	p.unauthenticated.Remove(conn)
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.conns, conn)
}

// closeRefused closes every connection that was authenticated before the given time and whose
// certificate is no longer accepted.
func (p *port) closeRefused(check func(*x509.Certificate) error, before time.Time) {
	for conn, client := range p.authenticatedClients() {
		if client.since.After(before) {
			continue
		}
		if err := check(client.cert); err != nil {
			p.log.Info("closing connection with refused certificate", "addr", conn.RemoteAddr(), "err", err)
			conn.Close()
		}
	}
}

// authenticatedClients returns the clients with a certificate, by their connections.
func (p *port) authenticatedClients() map[net.Conn]client {
	p.mu.Lock()
	defer p.mu.Unlock()
	clients := maps.Clone(p.conns)
	maps.DeleteFunc(clients, func(_ net.Conn, c client) bool { return c.cert == nil })
	return clients
}

// close closes the listener and all connections.
func (p *port) close() {
	close(p.closed)
	p.ln.Close()
	p.mu.Lock()
	conns := p.conns
	p.conns = nil
	p.mu.Unlock()
	for conn := range conns {
		conn.Close()
	}
	p.raft.Close()
	p.grpc.Close()
	p.handshakes.Wait()
}

// A trackedConn is removed from its port when it is closed.
type trackedConn struct {
	*tls.Conn
	port      *port
	raw       net.Conn
	joinTimer *time.Timer // for a client without a certificate
}

// Read returns io.EOF when the port has closed the connection, since raft logs other errors.
func (c *trackedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if errors.Is(err, net.ErrClosed) {
		err = io.EOF
	}
	return n, err
}

func (c *trackedConn) Close() error {
	if c.joinTimer != nil {
		c.joinTimer.Stop()
	}
	c.port.forget(c.raw)
	return c.Conn.Close()
}

// A queue is a net.Listener whose connections come from a port.
type queue struct {
	addr   net.Addr
	conns  chan net.Conn
	closed chan struct{}
	close  func()
}

func newQueue(addr net.Addr) *queue {
	q := &queue{addr: addr, conns: make(chan net.Conn), closed: make(chan struct{})}
	q.close = sync.OnceFunc(func() { close(q.closed) })
	return q
}

func (q *queue) put(conn net.Conn) error {
	select {
	case q.conns <- conn:
		return nil
	case <-q.closed:
		return net.ErrClosed
	}
}

func (q *queue) Accept() (net.Conn, error) {
	select {
	case conn := <-q.conns:
		return conn, nil
	case <-q.closed:
		return nil, net.ErrClosed
	}
}

func (q *queue) Addr() net.Addr { return q.addr }

func (q *queue) Close() error {
	q.close()
	return nil
}

// handshakeDone provides the credentials of connections that have already completed their TLS
// handshake.
type handshakeDone struct {
	credentials.TransportCredentials
}

func (handshakeDone) ServerHandshake(conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	c, ok := conn.(*trackedConn)
	if !ok {
		return nil, nil, fmt.Errorf("unexpected connection type %T", conn)
	}
	return conn, credentials.TLSInfo{
		State:          c.ConnectionState(),
		CommonAuthInfo: credentials.CommonAuthInfo{SecurityLevel: credentials.PrivacyAndIntegrity},
	}, nil
}

func (handshakeDone) Info() credentials.ProtocolInfo {
	return credentials.ProtocolInfo{SecurityProtocol: "tls"}
}

func (s handshakeDone) Clone() credentials.TransportCredentials { return s }

// caller returns the identity in the caller's certificate.
func caller(ctx context.Context) (pki.Identity, *x509.Certificate, bool) {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return pki.Identity{}, nil, false
	}
	info, ok := p.AuthInfo.(credentials.TLSInfo)
	if !ok {
		return pki.Identity{}, nil, false
	}
	id, ok := pki.PeerIdentity(info.State)
	if !ok {
		return id, nil, false
	}
	return id, info.State.PeerCertificates[0], true
}

// authorize implements balancer.Config.Authorize: callers may act only for themselves.
func (n *Node) authorize(ctx context.Context, role, name string) error {
	id, cert, ok := caller(ctx)
	if !ok || string(id.Role) != role || id.Name != name {
		return fmt.Errorf("the certificate belongs to %s %q, which may not act as %s %.80q", id.Role, id.Name, role, name)
	}
	return n.checkCertificate(cert)
}

var (
	nonGuests    = []pki.Role{pki.Balancer, pki.Frontend, pki.Backend, pki.Operator}
	allRoles     = append([]pki.Role{pki.Guest}, nonGuests...)
	operatorOnly = []pki.Role{pki.Operator}
)

// permissions lists the roles that may call each method, except Join. Unlisted methods require an
// operator. A balancer's key is not sealed, so its certificate is meant only for voting: it carries
// no operator rights (see Client.Commander), and only the balancer itself renews it. It may call
// Unlock, which requires the Destination's keys anyway.
var permissions = map[string][]pki.Role{
	clusterpb.Cluster_Renew_FullMethodName:            {pki.Frontend, pki.Backend, pki.Guest, pki.Operator},
	clusterpb.Cluster_Members_FullMethodName:          allRoles,
	clusterpb.Cluster_Enter_FullMethodName:            {pki.Balancer},
	clusterpb.Cluster_Serve_FullMethodName:            {pki.Backend},
	clusterpb.Cluster_Unlock_FullMethodName:           {pki.Operator, pki.Balancer},
	clusterpb.Cluster_FetchKeys_FullMethodName:        {pki.Balancer},
	clusterpb.Cluster_ListDestinations_FullMethodName: nonGuests,
	controlpb.Control_Attach_FullMethodName:           {pki.Frontend},
	controlpb.Control_Delegate_FullMethodName:         {pki.Backend},
	controlpb.Control_GetStatus_FullMethodName:        nonGuests,
	reloadpb.Reloads_Next_FullMethodName:              {pki.Backend},
	reloadpb.Reloads_Finish_FullMethodName:            {pki.Backend},
	visitorpb.Visitors_Next_FullMethodName:            {pki.Backend},
	nodepb.Nodes_Follow_FullMethodName:                allRoles,
	nodepb.Nodes_List_FullMethodName:                  nonGuests,
	nodepb.Nodes_Probe_FullMethodName:                 {pki.Balancer},
}

// beforeMembership lists the methods that a balancer may call before it is a member.
var beforeMembership = map[string]bool{
	clusterpb.Cluster_Enter_FullMethodName:   true,
	clusterpb.Cluster_Members_FullMethodName: true, // to find the leader
	nodepb.Nodes_Probe_FullMethodName:        true, // a follower may not know its newest peer yet
}

// authorizeCall returns an error if the caller may not call the method. Join does its own checks.
func (n *Node) authorizeCall(ctx context.Context, method string) error {
	if method == clusterpb.Cluster_Join_FullMethodName {
		return nil
	}
	id, cert, ok := caller(ctx)
	if !ok {
		return status.Error(codes.Unauthenticated, "a certificate of the cluster is required: join the cluster first")
	}
	roles, listed := permissions[method]
	if !listed {
		roles = operatorOnly
	}
	if !slices.Contains(roles, id.Role) {
		return status.Errorf(codes.PermissionDenied, "the certificate belongs to %s %q: this request is for %v only%s", id.Role, id.Name, roles, roleHint(id.Role))
	}
	if err := n.checkCertificate(cert); err != nil {
		return status.Error(codes.PermissionDenied, err.Error())
	}
	if id.Role == pki.Balancer && !beforeMembership[method] && !n.isMember(id.Name) {
		return status.Errorf(codes.PermissionDenied, "balancer %q is not a member of the cluster: start it, and wait until it is", id.Name)
	}
	return n.checkRelease(id, method)
}

// recheckCaller checks a caller's certificate again once a new leader has applied the log. After a
// restart, authorizeCall sees only the last snapshot, which may predate the caller's removal.
func (n *Node) recheckCaller(ctx context.Context) error {
	_, cert, ok := caller(ctx)
	if !ok {
		return nil // a node that joins has none
	}
	if err := n.checkCertificate(cert); err != nil {
		return status.Error(codes.PermissionDenied, err.Error())
	}
	return nil
}

// roleHint returns a hint to append to a refusal.
func roleHint(role pki.Role) string {
	if role == pki.Balancer {
		return ": run this command on the running balancer's host with the same version of Onelease, or use an operator's directory"
	}
	return ""
}

func (n *Node) authorizeUnary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	if err := n.authorizeCall(ctx, info.FullMethod); err != nil {
		return nil, err
	}
	return handler(ctx, req)
}

func (n *Node) authorizeStream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	if err := n.authorizeCall(stream.Context(), info.FullMethod); err != nil {
		return err
	}
	return handler(srv, stream)
}

// authorizePeer checks the peer's certificate on a raft connection. The peer of an inbound
// connection must be a member.
func (n *Node) authorizePeer(conn net.Conn, id string) error {
	tlsConn, ok := conn.(interface{ ConnectionState() tls.ConnectionState })
	if !ok {
		return fmt.Errorf("unexpected connection type %T", conn)
	}
	peer, ok := pki.PeerIdentity(tlsConn.ConnectionState())
	if !ok || peer.Role != pki.Balancer || peer.Name != id {
		return fmt.Errorf("the certificate belongs to %v, not to balancer %q", peer, id)
	}
	if _, inbound := conn.(*trackedConn); !inbound {
		return nil // the leader probes a new balancer before adding it
	}
	return n.checkPeer(id, tlsConn.ConnectionState().PeerCertificates[0])
}

// checkPeer refuses raft connections from non-members. It accepts them while there is no leader,
// because this balancer may have been down when they were added, and would have no other way to
// learn of the change. Raft itself grants no vote to non-members.
func (n *Node) checkPeer(id string, cert *x509.Certificate) error {
	select {
	case <-n.opened:
	case <-n.ctx.Done():
		return net.ErrClosed
	}
	if err := n.checkCertificate(cert); err != nil {
		return err
	}
	// A balancer that is catching up may have a list of members from before its leader joined.
	leader := n.store.Leader().ID
	if n.hasMembers() && !n.isMember(id) && leader != "" && leader != id {
		return fmt.Errorf("balancer %q is not a member of the cluster: join again with a new invitation and a new directory; keep the old one, which may hold the sealed keys", id)
	}
	return nil
}

var (
	_ net.Listener                     = (*queue)(nil)
	_ credentials.TransportCredentials = handshakeDone{}
)
