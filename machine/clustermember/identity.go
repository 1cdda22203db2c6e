package clustermember

import (
	"context"
	"fmt"
	"time"

	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/dialer"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/revoke"
	"github.com/onelease/onelease/internal/userfile"
)

// The checks in this file run before the balancer starts. They make sure that the directory is the
// machine that the operator takes it for.

// probeTimeout limits a question to another machine, which delays the start if that is down.
const probeTimeout = 3 * time.Second

// askMembers asks the balancer at addr about its cluster. Its errors are those of gRPC.
func (m *Machine) askMembers(ctx context.Context, addr string) (*clusterpb.MembersReply, error) {
	creds, err := pki.NewReloader(m.cfg.Dir)
	if err != nil {
		return nil, err
	}
	conn, err := dialer.Dialer{Dial: m.cfg.Network.Dial, TLS: pki.ClientTLS(creds, pki.Balancer, "")}.Connect(addr)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return clusterpb.NewClusterClient(conn).Members(ctx, &clusterpb.MembersRequest{})
}

// checkToken refuses a token that the directory cannot follow. A token that is missing, damaged or
// expired must not stop a member, whose configuration names it forever.
func (m *Machine) checkToken(ctx context.Context) error {
	if m.cfg.Token == nil || m.joined {
		return nil
	}
	token, err := m.cfg.Token()
	if err != nil {
		return nil
	}
	foreign := token.Node.Cluster != m.info.Cluster
	expired := time.Now().After(token.Expires)
	switch {
	case foreign && expired:
		m.log.Warn("ignoring --join: the token has expired, and is for another cluster than this directory")
		return nil
	case expired:
		return nil
	case foreign:
		return userfile.Mistake(fmt.Errorf("--join: %s is machine %s of another cluster than the token's: join with a new --dir, or omit --join to stay in this cluster; the directory holds the keys of its sites",
			m.cfg.Dir, m.info.Name))
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	for _, addr := range token.Balancers {
		if addr == m.info.Address || addr == m.cfg.Address {
			continue
		}
		_, err := m.askMembers(ctx, addr)
		if revoke.IsRemoval(err) {
			return userfile.Mistake(fmt.Errorf("--join: machine %s was removed from the cluster, and its directory %s cannot be used again: join with a new --dir", m.info.Name, m.cfg.Dir))
		}
		if err == nil {
			break
		}
	}
	return nil
}

// changeAddress stores a new Config.Address, which the balancer then announces to the leader. It
// refuses if the machine still runs at its old address, since the directory is then a copy.
func (m *Machine) changeAddress(ctx context.Context) error {
	old := m.info.Address
	if m.cfg.Address == old {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	if reply, _ := m.askMembers(ctx, old); reply.GetSelf() == m.info.Name {
		return userfile.Mistake(fmt.Errorf("--dir %s is a copy of machine %s, which is running at %s: to add a machine, give a new --dir and --join", m.cfg.Dir, m.info.Name, old))
	}
	m.info.Address = m.cfg.Address
	if err := m.info.Write(m.cfg.Dir); err != nil {
		return err
	}
	m.log.Info("machine has a new address", "old", old, "new", m.cfg.Address)
	return nil
}
