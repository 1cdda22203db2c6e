package router

import (
	"errors"
	"syscall"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/protocol/edgedir"
)

// identityLifetime is how long an identity is kept without a connection. By then no published lease
// leads to it.
const identityLifetime = i2p.MaxLeaseSetLife

var errEdgeRestarted = errors.New("the edge has a new RouterInfo, so it may have restarted")

// An edgeIdentity is the router identity that our tunnels at the edge lead to. It is never saved, and
// only one i2pd process ever learns it. It survives a closed connection, because that process still
// has the tunnels, and visitors still have their leases.
type edgeIdentity struct {
	*keys
	// edge and edgeDate identify the process by its RouterInfo, which i2pd signs again whenever it
	// starts. It also does so about twice an hour, which edgeLink.refresh follows while connected.
	edge     i2p.Hash
	edgeDate time.Time
	// accepted means that the edge replied during the latest session.
	accepted bool
	// disconnectedAt is when the latest session closed.
	disconnectedAt time.Time
}

func newEdgeIdentity(edge *edgedir.Edge) (*edgeIdentity, error) {
	keys, err := newKeyFile().keys()
	if err != nil {
		return nil, err
	}
	return &edgeIdentity{keys: keys, edge: edge.Info.Hash(), edgeDate: edge.Info.Published}, nil
}

// belongsTo reports whether edge is certainly the process that knows the identity.
func (id *edgeIdentity) belongsTo(edge *edgedir.Edge) bool {
	return edge.Info.Hash() == id.edge && edge.Info.Published.Equal(id.edgeDate)
}

// checkProcess returns an error if the identity has been used, and the edge in dir may have restarted.
// It is called after a dial, which may have reached the next process.
func (id *edgeIdentity) checkProcess(dir string) error {
	if !id.accepted {
		return nil
	}
	edge, err := edgedir.Read(dir)
	if err == nil && !id.belongsTo(edge) {
		return errEdgeRestarted
	}
	return err
}

// survives reports whether the identity is kept after a session or a dial has failed with err.
func (id *edgeIdentity) survives(err error) bool {
	if _, unsuitable := errors.AsType[*edgedir.Finding](err); unsuitable {
		return false
	}
	if errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, errEdgeRestarted) {
		return false
	}
	return id.accepted && time.Since(id.disconnectedAt) < identityLifetime
}
