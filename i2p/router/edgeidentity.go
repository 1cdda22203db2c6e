package router

import (
	"errors"
	"syscall"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/protocol/edgedir"
	"github.com/onelease/onelease/internal/protocol/routerenv"
)

// identityLifetime is how long an identity is kept without a connection. By then no published lease
// leads to it.
const identityLifetime = i2p.MaxLeaseSetLife

var errEdgeRestarted = errors.New("the edge has a new RouterInfo, so it may have restarted")

// An edgeIdentity is the router identity that our tunnels at the edge lead to. It never reaches a disk,
// and only one i2pd process ever learns it. It survives a closed connection and our restart, because that
// process still has the tunnels, and visitors still have their leases.
type edgeIdentity struct {
	*keys
	file keyFile
	// edge and edgeDate identify the process by its RouterInfo, which i2pd signs again whenever it
	// starts. It also does so about twice an hour, which edgeLink.refresh follows while connected.
	edge     i2p.Hash
	edgeDate time.Time
	// edgeListener, if not 0, identifies the process even if it has signed again while we were away.
	edgeListener uint64
	// accepted means that the edge replied during the latest session.
	accepted bool
	// disconnectedAt is when the latest session closed.
	disconnectedAt time.Time
}

func newEdgeIdentity(edge *edgedir.Edge) (*edgeIdentity, error) {
	file := newKeyFile()
	keys, err := file.keys()
	if err != nil {
		return nil, err
	}
	return &edgeIdentity{keys: keys, file: file, edge: edge.Info.Hash(), edgeDate: edge.Info.Published}, nil
}

// knows reports whether edge is certainly the process that knows an identity.
func (l *edgeLink) knows(edge *edgedir.Edge, id *edgeIdentity) bool {
	switch {
	case edge.Info.Hash() != id.edge:
		return false
	case edge.Info.Published.Equal(id.edgeDate):
		return true
	}
	return id.edgeListener != 0 && id.edgeListener == l.listener(edge)
}

// listener returns edgedir.Edge.Listener, or 0 if the edge is not reached through the system's sockets.
func (l *edgeLink) listener(edge *edgedir.Edge) uint64 {
	if _, isHost := l.r.machine.(routerenv.Host); !isHost || l.r.config.sockets() != nil {
		return 0
	}
	return edge.Listener()
}

// checkProcess returns an error if an identity has been used, and the edge may have restarted.
// It is called after a dial, which may have reached the next process.
func (l *edgeLink) checkProcess(id *edgeIdentity) error {
	if !id.accepted {
		return nil
	}
	edge, err := edgedir.Read(l.r.config.Edge)
	if err == nil && !l.knows(edge, id) {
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
