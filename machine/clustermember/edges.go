package clustermember

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/roster"
)

// edgeDigest identifies a router's edge to the leader. It returns "" if there is none.
func edgeDigest(r assembly.Router) string {
	edges := assembly.Siblings([]assembly.Router{r}, "")
	if len(edges) == 0 {
		return ""
	}
	sum := sha256.Sum256(edges[0][:])
	return hex.EncodeToString(sum[:])
}

// refuseClonedEdges stops the routers whose edge has the identity of another machine's, as after
// cloning a disk. The machine keeps running, since it may be needed for the majority.
func (m *Machine) refuseClonedEdges() {
	for _, n := range roster.OfRole(m.node.Nodes(), pki.Frontend) {
		for _, f := range m.Frontends() {
			if n.GetSameEdgeAs() == "" || n.GetName() != frontendName(m.info.Name, f.Router) {
				continue
			}
			reason := fmt.Errorf("router %s is stopped, because its i2pd has the same identity as that of %s: stop that i2pd, delete its router.keys and router.info, and restart it and Onelease",
				n.GetName(), n.GetSameEdgeAs())
			m.log.Error("router refused", "err", reason)
			if err := m.StopFrontend(f.Router); err != nil {
				m.log.Warn("cannot stop router", "router", f.Router, "err", err)
			}
			m.mu.Lock()
			m.refused[f.Router] = reason
			m.mu.Unlock()
		}
	}
}

// problem implements controlplane.Config.Problem.
func (m *Machine) problem() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, router := range m.routers {
		if err := m.refused[router]; err != nil {
			return err
		}
	}
	return nil
}
