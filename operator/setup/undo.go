package setup

import (
	"context"
	"fmt"
	"strings"

	"github.com/onelease/onelease/i2p/router/edgedir"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/monitor/rolestatus"
	"github.com/onelease/onelease/operator/setup/tunnelconf"
)

// PlanUndo returns the changes that return the sites to i2pd. They revert the marked lines, and so keep
// the operator's later edits. Onelease's keys, state and configuration stay. drop names the losses that the
// operator accepts.
func (h *Machine) PlanUndo(ctx context.Context, drop ...string) (*Plan, error) {
	p, _, err := h.newPlan(ctx, true)
	if err != nil {
		return nil, err
	}
	p.needsAddress = userfile.Exists(h.path(addressDropIn))
	old, err := readText(p.edge.ConfigFile)
	if err != nil {
		return nil, err
	}
	if text := edgedir.Revert(old); text != old {
		if err := p.addEdit(p.edge.ConfigFile, old, text); err != nil {
			return nil, err
		}
		p.becomesFloodfill = p.edge.With(text).IsFloodfill()
	}
	resumes, err := p.planResume()
	if err != nil {
		return nil, err
	}
	p.restartI2pd = len(p.changes) > 0 || userfile.Exists(h.path(umaskDropIn))
	for _, name := range []string{edgeDropIn, keysDropIn, addressDropIn, umaskDropIn, restartDropIn, resourcesDropIn} {
		if userfile.Exists(h.path(name)) {
			p.add(removal{h.path(name)})
		}
	}
	if p.Empty() {
		return p, nil
	}
	p.notef("%s and %s are kept, with the keys", h.path(etcDir), h.path(stateDir))
	if err := p.checkReturn(drop); err != nil {
		return nil, err
	}
	return p, p.checkCluster(ctx, resumes)
}

// planResume enables the tunnels that setup has disabled, and reports whether there are any.
func (p *Plan) planResume() (found bool, err error) {
	files, err := p.edge.TunnelFiles()
	if err != nil {
		return false, err
	}
	for _, file := range files {
		old, err := readText(file)
		if err != nil {
			return false, err
		}
		text, err := tunnelconf.Enable(file, old)
		if err != nil {
			return false, fmt.Errorf("cannot return the tunnels to i2pd: %w", err)
		}
		if text == old {
			continue
		}
		e, err := newEdit(file, old, text)
		if err != nil {
			return false, err
		}
		p.add(tunnelsEdit{e, "enable the tunnels that setup has commented out"})
		found = true
	}
	return found, nil
}

// checkCluster refuses to let i2pd publish an address that other machines of a cluster still serve.
func (p *Plan) checkCluster(ctx context.Context, resumes bool) error {
	if p.config.Cluster == "" {
		return nil
	}
	if !resumes {
		p.notef("the cluster counts this machine as down until you run onelease cluster remove on another")
		return nil
	}
	status, err := p.host.status(ctx, p.config.Control)
	if err != nil || status.Overview == nil || status.Overview.Leader == "" {
		p.notef("no other machine may serve these sites: two publishers take an address from each other")
		return nil
	}
	var running []string
	for _, m := range status.Overview.Machines {
		if !m.Self && (m.State == rolestatus.StateUp || m.State == rolestatus.StateDegraded) {
			running = append(running, m.Name+" ("+m.Address+")")
		}
	}
	if len(running) > 0 {
		return fmt.Errorf("other machines still serve the sites, and would take them from i2pd: first run systemctl disable --now onelease-up@site, or onelease setup --undo, on %s",
			strings.Join(running, " and "))
	}
	return nil
}
