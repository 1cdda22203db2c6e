package controlplane

import (
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/raftstate"
)

// This file has what a leader must know of serve-without-majority. See package assembly/caretaker.

// loneOwnerTimeout is how long a leader awaits an owner that may have served alone. The links between the machines rarely
// return at the same moment, and only that owner has the visitors' sessions.
const loneOwnerTimeout = 20 * time.Second

// mayServeAloneLocked reports whether a missing owner may be keeping the site up: all other backends have been without a
// leader, and one with the setting has lost that owner without a sign of its death.
func (o *owners) mayServeAloneLocked() bool {
	isSilent := false
	for _, l := range o.conns {
		if !l.recovering {
			return false
		}
		isSilent = isSilent || l.health.GetOwnerIsSilent()
	}
	return isSilent
}

// isMachine reports whether a backend has the name of a balancer, as all do that can have the setting.
func (o *owners) isMachine(backend string) bool {
	members, _ := o.node.store.Members() // none once the store is closed
	return slices.ContainsFunc(members, func(m raftstate.Member) bool { return m.ID == backend })
}

// checkNoCaretakers returns an error if a connected backend has the setting. It could miss that the site becomes private,
// and go on publishing plain LeaseSets.
func (o *owners) checkNoCaretakers() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	var names []string
	for name, l := range o.conns {
		if l.health.GetServesWithoutMajority() {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return nil
	}

	slices.Sort(names)
	return status.Errorf(codes.InvalidArgument, "the site cannot become private while it has serve-without-majority on %s, "+
		"since a machine without a majority may lack the revocation of a client: first remove that setting on all machines", strings.Join(names, ", "))
}
