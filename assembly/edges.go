package assembly

import (
	"fmt"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/edgedir"
)

// hasEdge reports whether r is known to be behind an edge.
func (r Router) hasEdge() bool {
	switch settings := r.Own; {
	case settings == nil:
		return false
	case settings.Running != nil:
		return settings.Running.HasEdge()
	case settings.Dial != nil:
		return settings.HasEdge
	}
	return r.Own.Config.Edge != ""
}

// EmbeddedConfig returns the settings with which an embedded router is started.
func (r *OwnRouter) EmbeddedConfig() router.Config {
	config := r.Config
	config.AllowDirect = config.AllowDirect || r.AllowDirect
	return config
}

// edgeInfo returns the RouterInfo of the edge of a router in this process, or nil if it is unknown.
// If the edge's directory cannot be read, the router itself reports the error.
func (r Router) edgeInfo() *i2p.RouterInfo {
	switch {
	case !r.hasEdge():
		return nil
	case r.Own.Running != nil:
		return r.Own.Running.Info()
	case r.Own.Dial != nil:
		return nil
	}
	edge, err := edgedir.Read(r.Own.Config.Edge)
	if err != nil {
		return nil
	}
	return edge.Info
}

// edgeID identifies the edge of a router in this process: by its hash, or by its directory until it
// has run. It is "" for other routers.
func (r Router) edgeID() string {
	if info := r.edgeInfo(); info != nil {
		return info.Hash().Base32()
	}
	if r.Own == nil || r.Own.Config.Edge == "" {
		return ""
	}
	return filepath.Clean(r.Own.Config.Edge)
}

// checkEdges returns an error if an edge is named twice, or if some routers are behind edges while
// a router of this process connects directly without the operator's confirmation. Routers of other
// processes are checked when they respond.
func checkEdges(routers []Router) error {
	mixed := slices.ContainsFunc(routers, Router.hasEdge)
	names := map[string]string{}
	for _, r := range routers {
		if mixed && !r.hasEdge() && r.Own.Dial == nil && !r.Own.AllowDirect {
			return fmt.Errorf("router %s: %w", r.Name, ctlwire.ErrDirect)
		}
		id := r.edgeID()
		if id != "" && names[id] != "" {
			return fmt.Errorf("routers %s and %s have the same edge, and would fail together: name each i2pd once", names[id], r.Name)
		}
		names[id] = r.Name
	}
	return nil
}

// Siblings returns the edges of all routers except the named router, for use as that router's
// router.Config.Siblings. The leader also sends this list, but only after the router has built its
// first tunnels.
func Siblings(routers []Router, name string) (others []i2p.Hash) {
	for _, r := range routers {
		if info := r.edgeInfo(); info != nil && r.Name != name {
			others = append(others, info.Hash())
		}
	}
	return others
}

// publicNetwork is the netId of the public I2P network.
const publicNetwork = 2

// AddSiblings adds the Siblings of the named router to its config. If its edge has never run, the router
// also gets their network, which it could not change once it has started.
func AddSiblings(config *router.Config, routers []Router, name string) {
	config.Siblings = slices.Concat(config.Siblings, Siblings(routers, name))
	if config.Edge == "" || config.Network != nil || !edgedir.NeverRun(config.Edge) {
		return
	}
	for _, r := range routers {
		info := r.edgeInfo()
		if info == nil {
			continue
		}
		if id, _ := strconv.Atoi(info.Options["netId"]); id != publicNetwork {
			config.Network = &router.Network{ID: id}
		}
		return
	}
}
