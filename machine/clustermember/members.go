package clustermember

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/i2p"
)

// frontendName returns the name in the cluster of a machine's router.
func frontendName(machine, router string) string { return machine + "." + router }

func (m *Machine) frontendDir(router string) string {
	return filepath.Join(membersDir(m.cfg.Dir), frontendPrefix+router)
}

func (m *Machine) backendDir(site string) string {
	return filepath.Join(membersDir(m.cfg.Dir), backendPrefix+site)
}

// scope returns pki.Identity.Destination for the backends of dest.
func (m *Machine) scope(dest i2p.Destination) string {
	if dest.Hash() == m.first.Destination.Hash() {
		return ""
	}
	return dest.Base32()
}

// createMember creates a member's directory as "onelease cluster join" would, replacing whatever is
// there. The machine's balancer is a CA, so no token is needed. The caller must hold m.membersMu.
func (m *Machine) createMember(dir string, role pki.Role, name string, dest i2p.Destination, site string) error {
	id := pki.Identity{Cluster: m.info.Cluster, Role: role, Name: name, Destination: m.scope(dest)}
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	if err := m.ca.Load().SaveCredentials(id, dir); err != nil {
		return err
	}
	info := nodedir.Info{
		Cluster:     id.Cluster,
		Role:        string(role),
		Name:        name,
		Destination: dest.Base64(),
		Balancers:   m.balancers(),
	}
	if id.Destination != "" {
		info.DestinationName = site
	}
	return info.Write(dir)
}

// isMemberDir reports whether createMember has completed dir. One whose node.json is damaged is created again.
func isMemberDir(dir string) bool {
	info, err := nodedir.Read(dir)
	if err == nil {
		_, err = info.ParseDestination()
	}
	return !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, pki.ErrDamaged)
}

// balancers returns the addresses of the known balancers, this machine's first.
func (m *Machine) balancers() []string {
	addrs := append([]string{m.info.Address}, m.info.Balancers...)
	members, _ := m.node.Store().Members() // none until this balancer is a member
	for _, member := range members {
		if !slices.Contains(addrs, member.Addr) {
			addrs = append(addrs, member.Addr)
		}
	}
	return addrs
}

// addOwnBalancer makes sure that a member's directory names this machine's balancer, whose address
// may have changed.
func (m *Machine) addOwnBalancer(dir string) (nodedir.Info, error) {
	info, err := nodedir.Read(dir)
	if err != nil || slices.Contains(info.Balancers, m.info.Address) {
		return info, err
	}
	info.Balancers = m.balancers()
	return info, info.Write(dir)
}
