package upprocess

import (
	"github.com/onelease/onelease/i2p/router/edgedir"
	"github.com/onelease/onelease/monitor/admin"
)

// addVersions adds the versions of the edges and of the cluster's machines to a report.
func (p *Process) addVersions(report *admin.BugReport) {
	for _, r := range p.cfg.OwnRouters {
		if r.Edge == "" {
			continue
		}
		if edge, err := edgedir.Read(r.Edge); err == nil { // otherwise the check "edge" fails
			report.AddVersion("edge", edge.Info.Options["router.version"])
		}
	}
	if p.machine == nil {
		return
	}
	for _, n := range p.machine.Node().Nodes().GetNodes() {
		report.AddVersion("machine", n.GetVersion())
	}
}
