// Package revoke makes a TLS listener refuse and disconnect the nodes that an operator has removed
// from a cluster.
//
// This package is unsupported: any release may change, move or delete it.
package revoke

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/pki"
)

// ErrRemoved means that a valid certificate is refused because an operator has removed its node.
// IsRemoval matches the text across releases, so it must not change.
var ErrRemoved = errors.New("was removed from the cluster: it can join again with a new invitation")

// IsRemoval reports whether err is a balancer's refusal of a removed node.
func IsRemoval(err error) bool {
	return status.Code(err) == codes.PermissionDenied && strings.Contains(err.Error(), ErrRemoved.Error())
}

// Guard returns a listener and a TLS configuration that must be used together. They refuse and
// disconnect the nodes that an operator has removed from the cluster.
func (r *List) Guard(ln net.Listener, config *tls.Config) (net.Listener, *tls.Config) {
	guarded := config.Clone()
	guarded.GetConfigForClient = func(hello *tls.ClientHelloInfo) (c *tls.Config, err error) {
		if config.GetConfigForClient != nil {
			if c, err = config.GetConfigForClient(hello); err != nil {
				return nil, err
			}
		}
		if c == nil {
			c = config
		}
		c = c.Clone()
		verify := c.VerifyConnection
		c.VerifyConnection = func(state tls.ConnectionState) error {
			if verify != nil {
				if err := verify(state); err != nil {
					return err
				}
			}
			return r.admit(hello.Conn, state.PeerCertificates)
		}
		return c, nil
	}
	return guardedListener{ln, r}, guarded
}

// A List holds the removed nodes, and tracks the authenticated connections. It is not stored: a
// restarted node serves no one until a leader has sent it the list.
type List struct {
	mu    sync.Mutex
	nodes []*controlpb.Revocation
	conns map[*guardedConn]*x509.Certificate
}

// Set replaces the removed nodes, and closes their connections.
func (r *List) Set(nodes []*controlpb.Revocation) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.nodes = nodes
	for conn, cert := range r.conns {
		if r.checkLocked(cert) != nil {
			conn.Conn.Close()
		}
	}
}

func (r *List) admit(conn net.Conn, chain []*x509.Certificate) error {
	if len(chain) == 0 {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if guarded, ok := conn.(*guardedConn); ok && !guarded.closed {
		if r.conns == nil {
			r.conns = map[*guardedConn]*x509.Certificate{}
		}
		r.conns[guarded] = chain[0]
	}
	return r.checkLocked(chain[0])
}

func (r *List) checkLocked(cert *x509.Certificate) error {
	id, err := pki.IdentityOf(cert)
	if err != nil {
		return nil // the program uses its own certificate authority
	}
	for _, node := range r.nodes {
		if node.GetRole() == string(id.Role) && node.GetName() == id.FullName() && pki.IssuedAt(cert).Unix() < node.GetBefore() {
			return fmt.Errorf("%s %q was removed from the cluster", id.Role, id.Name)
		}
	}
	return nil
}

type guardedListener struct {
	net.Listener
	revoked *List
}

func (l guardedListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return l.revoked.Track(conn), nil
}

// Track wraps a single connection, as the listener of Guard does.
func (r *List) Track(conn net.Conn) net.Conn { return &guardedConn{Conn: conn, revoked: r} }

type guardedConn struct {
	net.Conn
	revoked *List
	closed  bool // guarded by revoked.mu
}

func (c *guardedConn) Close() error {
	c.revoked.mu.Lock()
	c.closed = true
	delete(c.revoked.conns, c)
	c.revoked.mu.Unlock()
	return c.Conn.Close()
}
