package replication

import (
	"context"
	"time"

	"github.com/onelease/onelease/backend/fence"
	"github.com/onelease/onelease/cluster/controlpb"
)

// settleTimeout limits AwaitSettled. The first copies of large data take longer, and the status shows their progress.
const settleTimeout = time.Minute

// AwaitSettled waits until a group protects the wanted service as far as the machines allow, or for "" until there is none.
// Only the chosen machine waits for the others.
func (a *Agent) AwaitSettled(ctx context.Context, wanted string) {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	_ = a.await(ctx, func() bool { return a.isSettledLocked(wanted) })
}

func (a *Agent) isSettledLocked(wanted string) bool {
	f, s := a.facts, a.session
	hasGroup := f.Group.GetState() != controlpb.Group_STATE_DISSOLVED
	switch {
	case wanted == "":
		return !hasGroup || f.Place != fence.Here
	case f.Place == fence.Elsewhere, f.Place == fence.Lost, f.Place == fence.Unknown:
		return true
	case !hasGroup:
		return f.Obstacle != nil || a.refusal.isInForce()
	case s == nil || !s.mayRunLocked() || !f.HasPermit:
		return false
	}
	return len(f.Group.GetHosts()) < maxMembers || f.Group.GetHasFailover()
}
