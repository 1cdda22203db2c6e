package site

import (
	"fmt"
	"slices"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/ownrouter/ctlwire"
	"github.com/onelease/onelease/internal/protocol/edgedir"
)

// hasEdge reports whether r is known to be behind an edge.
func (r Router) hasEdge() bool {
	switch own := r.Own; {
	case own == nil:
		return false
	case own.Running != nil:
		return own.Running.HasEdge()
	case own.Dial != nil:
		return own.HasEdge
	}
	return r.Own.Config.Edge != ""
}

// edgeHash returns the hash of the edge of a router in this process, and whether the hash is known.
// If the edge's directory cannot be read, the router itself reports the error.
func (r Router) edgeHash() (i2p.Hash, bool) {
	switch {
	case !r.hasEdge() || (r.Own.Running == nil && r.Own.Dial != nil):
	case r.Own.Running != nil:
		return r.Own.Running.Hash(), true
	default:
		if edge, err := edgedir.Read(r.Own.Config.Edge); err == nil {
			return edge.Info.Hash(), true
		}
	}
	return i2p.Hash{}, false
}

// checkEdges returns an error if an edge is named twice, or if some routers are behind edges while
// a router of this process connects directly without the operator's confirmation. Routers of other
// processes are checked when they respond.
func checkEdges(routers []Router) error {
	mixed, names := slices.ContainsFunc(routers, Router.hasEdge), map[i2p.Hash]string{}
	for _, r := range routers {
		if mixed && !r.hasEdge() && r.Own.Dial == nil && !r.Own.AllowDirect {
			return fmt.Errorf("router %s: %w", r.Name, ctlwire.ErrDirect)
		}
		if hash, ok := r.edgeHash(); ok && names[hash] != "" {
			return fmt.Errorf("routers %s and %s have the same edge, and would fail together: name each i2pd once", names[hash], r.Name)
		} else if ok {
			names[hash] = r.Name
		}
	}
	return nil
}

// Siblings returns the edges of all routers except the named router, for use as that router's
// router.Config.Siblings. The leader also sends this list, but only after the router has built its
// first tunnels.
func Siblings(routers []Router, name string) (others []i2p.Hash) {
	for _, r := range routers {
		if hash, ok := r.edgeHash(); ok && r.Name != name {
			others = append(others, hash)
		}
	}
	return others
}
