package assembly

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"

	"github.com/onelease/onelease/backend/delegate"
	"github.com/onelease/onelease/cluster/dialer"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/renew"
)

// A member is a node of a Cluster, loaded from a directory created by "onelease cluster join".
type member struct {
	renew.Node
	info     nodedir.Info
	delegate *delegate.Client // nil unless the node is a backend
}

// openMember is like loadMember, and also keeps the node's certificate renewed and its entry in
// the node list current.
func (s *Site) openMember(dir string, role pki.Role, name string) (*member, error) {
	m, err := s.loadMember(dir, role, name)
	if err != nil {
		return nil, err
	}
	m.Report = func() *nodepb.Report { return &nodepb.Report{} }
	if role == pki.Backend {
		m.Report = s.backendReport
		m.Update = func(list *nodepb.NodeList) { s.receiveNodes(m.info.Name, list) }
	}
	s.upkeep.Go(func() { m.Maintain(s.upkeep.ctx, s.log) })
	return m, nil
}

// loadMember reads the directory of a node. The node must have the given role and, unless name is
// empty, the given name.
func (s *Site) loadMember(dir string, role pki.Role, name string) (*member, error) {
	info, err := nodedir.Read(dir)
	if err != nil {
		return nil, err
	}
	if info.Role != string(role) || (name != "" && info.Name != name) {
		return nil, fmt.Errorf("%w: %s is the directory of %s %q, not of %s %q", ErrConfig, dir, info.Role, info.Name, role, name)
	}
	m := &member{info: info, Node: renew.Node{Dir: dir, Balancers: s.spec.Cluster.Balancers, Dial: s.spec.Cluster.Dial}}
	m.Pinned = len(m.Balancers) > 0
	if !m.Pinned {
		m.Balancers = info.Balancers
	}
	m.Credentials, err = pki.NewReloader(dir)
	if err != nil {
		return nil, err
	}
	return m, nil
}

// joinCluster configures the backend to sign with a delegation from the leader, unless it has
// Spec.Keys.
func (s *Site) joinCluster() (err error) {
	s.member, err = s.openMember(s.spec.Cluster.Dir, pki.Backend, "")
	if err != nil {
		return fmt.Errorf("backend: %w", err)
	}
	m := s.member
	config := &s.spec.Backend
	config.Destination, err = m.info.ParseDestination()
	if err != nil {
		return fmt.Errorf("%s: %w", m.Dir, err)
	}
	m.delegate, err = delegate.New(delegate.Config{
		Name:        m.info.Name,
		Balancers:   m.Balancers,
		Discover:    m.Stored,
		Dial:        m.Dial,
		TLS:         m.balancerTLS(),
		Destination: config.Destination,
		AcceptKeys:  true,
		Logger:      s.log,
	})
	if err != nil {
		return err
	}
	if s.spec.Keys == nil {
		config.Credentials = m.delegate
	}
	config.Failover = true
	if !s.spec.OwnRouters() || s.spec.Cluster.SAM != "" {
		b := &s.spec.Backends[0] // frontends and the owner compare its name with the certificate
		b.Name = m.info.Name
		b.Weight = cmp.Or(b.Weight, s.spec.Cluster.Weight)
		b.Standby = b.Standby || s.spec.Cluster.Standby
	}
	s.upkeep.Go(func() { s.recordExit("delegation", m.delegate.Run(s.upkeep.ctx)) })
	return nil
}

func (m *member) balancerTLS() *tls.Config { return pki.ClientTLS(m.Credentials, pki.Balancer, "") }

// dialFrontend returns the dial function for the frontend of a stock router. The backend of an added
// Destination uses TLS even on the loopback, because its certificate selects the Destination.
func (m *member) dialFrontend(address string) func(context.Context) (net.Conn, error) {
	if m.Credentials.Credentials().Identity().Destination == "" && dialer.Loopback(address) {
		return dialer.ToFrontend(address, m.Dial, nil)
	}
	return func(ctx context.Context) (net.Conn, error) {
		return dialer.Member(ctx, address, m.Dial, m.Credentials, pki.Frontend, "")
	}
}

// dialSealed connects to a frontend at the address received from the leader. It uses TLS even for a
// loopback address, because the address was reported by that frontend and not configured by the
// operator.
func (m *member) dialSealed(ctx context.Context, name, address string) (net.Conn, error) {
	return dialer.Member(ctx, address, m.Dial, m.Credentials, pki.Frontend, name)
}

// MemberName returns the backend's name in its cluster, or "" without one.
func (s *Site) MemberName() string {
	if s.member == nil {
		return ""
	}
	return s.member.info.Name
}

// ReloadCertificate reads the backend's certificate again, if it has one.
func (s *Site) ReloadCertificate() error {
	if s.member == nil {
		return nil
	}
	return s.member.Credentials.Reload()
}
