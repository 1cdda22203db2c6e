package clustermember

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/cluster/dialer"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
)

// Machines exchange revisions with an operator's certificate in their own name. A balancer's would not do:
// its key is not sealed, so a copy of the directory could run programs on the other machines.

// peerCertLifetime limits a connection, which the port closes when its certificate expires.
const peerCertLifetime = 24 * time.Hour

// Store returns the replicated state.
func (m *Machine) Store() *raftstate.Store { return m.node.Store() }

// Joined reports whether this start has joined the cluster.
func (m *Machine) Joined() bool { return m.joined }

// hashOf returns the Destination of the named site, if the cluster has its keys.
func (m *Machine) hashOf(name string) (hash i2p.Hash, ok bool) {
	if name == cmp.Or(m.info.FirstSite, MainSite) {
		return m.first.Destination.Hash(), true
	}
	for hash, d := range m.state().Destinations {
		if d.Name == name {
			return hash, true
		}
	}
	return hash, false
}

// nameOf is the inverse of hashOf. It returns "" for an unknown Destination.
func (m *Machine) nameOf(hash i2p.Hash) string {
	if hash == m.first.Destination.Hash() {
		return cmp.Or(m.info.FirstSite, MainSite)
	}
	return m.state().Destination(hash).Name
}

// HasSite reports whether the cluster has the keys of the named site.
func (m *Machine) HasSite(name string) bool {
	_, ok := m.hashOf(name)
	return ok
}

// Chosen returns the machine that has the named site's live copy, or "".
func (m *Machine) Chosen(name string) string {
	hash, _ := m.hashOf(name)
	return m.state().Destination(hash).Choice.Chosen
}

// Choice returns what the cluster has stored of a site's one-at-a-time.
func (m *Machine) Choice(name string) ledger.Choice {
	hash, _ := m.hashOf(name)
	return m.state().Destination(hash).Choice
}

// HasLostData reports whether the directory of the named site's live copy is gone, and may have had data.
func (m *Machine) HasLostData(name string) bool {
	choice := m.Choice(name)
	hadNoData := choice.Counted && choice.DataDirectories == 0
	return choice.Lost && !hadNoData
}

func (m *Machine) member(name string) (raftstate.Member, bool) {
	members, _ := m.Store().Members() // none until this balancer is a member
	i := slices.IndexFunc(members, func(member raftstate.Member) bool { return member.ID == name })
	if i < 0 {
		return raftstate.Member{}, false
	}
	return members[i], true
}

// DialMachine connects to the ListenMachines of another member. It fails with errors.ErrUnsupported if that is
// a separate balancer.
func (m *Machine) DialMachine(ctx context.Context, name string) (net.Conn, error) {
	member, ok := m.member(name)
	if !ok {
		return nil, fmt.Errorf("%s is not a member of the cluster", name)
	}
	creds, err := m.operatorCredentials()
	if err != nil {
		return nil, err
	}

	conn, err := dialer.Secure(ctx, member.Addr, m.port.dial, pki.ClientTLS(pki.Static(creds), pki.Balancer, name, dialer.MachineProtocol))
	if err != nil && strings.Contains(err.Error(), "no application protocol") { // crypto/tls does not export the alert
		return nil, errors.ErrUnsupported
	}
	return conn, err
}

func (m *Machine) operatorCredentials() (*pki.Credentials, error) {
	key, err := pki.NewKey()
	if err != nil {
		return nil, err
	}
	id := pki.Identity{Cluster: m.info.Cluster, Role: pki.Operator, Name: m.info.Name}
	cert, err := m.ca.Load().Issue(id, key.Public(), peerCertLifetime, time.Now())
	if err != nil {
		return nil, err
	}
	return pki.NewCredentials(key, cert, m.node.Client().Credentials().Credentials().CAPEM())
}

// ListenMachines returns the connections of the other members. Until it is called, they are refused.
func (m *Machine) ListenMachines() net.Listener {
	return peerListener{m.port.open(target{machine: true}), m}
}

// A peerListener wraps each connection in a peerConn.
type peerListener struct {
	net.Listener
	machine *Machine
}

func (l peerListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	caller, _ := pki.PeerIdentity(conn.(interface{ ConnectionState() tls.ConnectionState }).ConnectionState())
	return peerConn{conn, l.machine, caller.Name}, nil
}

// A peerConn delivers data only while its client is a member, so that a removal also ends open connections.
type peerConn struct {
	net.Conn
	machine *Machine
	client  string
}

func (c peerConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if _, isMember := c.machine.member(c.client); !isMember {
		c.Close()
		return 0, net.ErrClosed
	}
	return n, err
}
