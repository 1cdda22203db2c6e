package rollout

import (
	"context"
	"slices"
	"time"

	"github.com/onelease/onelease/machine/revision"
)

// stored returns the revisions that can be returned to, and the confirmed one, the oldest first.
func (r Record) stored() []Revision {
	return slices.Concat(r.Earlier, []Revision{r.Confirmed}, r.Undone)
}

// A StoredRevision describes a revision that can be returned to.
type StoredRevision struct {
	Revision
	InForce bool `json:"in_force"`
	// Origin is zero if the stored revision has none, or if this machine lacks its files.
	Origin revision.Origin `json:"origin"`
}

func (a *Agent) history(ctx context.Context, _ struct{}) (all []StoredRevision, _ error) {
	a.askOthers(ctx)
	r := a.record()
	for _, stored := range r.stored() {
		entry := StoredRevision{Revision: stored, InForce: stored == r.Confirmed}
		if m, err := a.store.Manifest(stored.Digest); err == nil {
			entry.Origin = m.Origin
		}
		all = append(all, entry)
	}
	return all, nil
}

// History returns the stored revisions, the oldest first.
func (c Client) History(ctx context.Context) (all []StoredRevision, err error) {
	err = c.call(ctx, historyPath, nil, &all)
	return all, err
}

// A replaced is a confirmed revision that this machine served until At.
type replaced struct {
	Digest revision.Digest `json:"digest"`
	At     time.Time       `json:"at"`
}

// Replaced is a revision that this machine served until At.
type Replaced struct {
	*revision.Installed
	At time.Time
}

// replacedBy returns s.Replaced as it is once the machine serves g. A machine that has missed g's trial adds
// nothing, since its files may have been withdrawn long ago.
func (s state) replacedBy(g goal, r Record, tried bool) []replaced {
	isWithdrawn := r.Withdrawn > s.Withdrawn || (g.trial != 0 && r.Trial.Withdraws)
	switch {
	case isWithdrawn:
		return nil
	case !tried || s.Start.Digest.IsZero() || s.Start == g.Revision:
		return s.Replaced
	}
	return appendWithin(s.Replaced, replaced{s.Start.Digest, time.Now()}, keptRevisions)
}

// keepAssets passes the revisions to the Machine, the newest first. It skips those whose files are gone.
func (a *Agent) keepAssets(revisions []replaced) {
	var all []Replaced
	for _, r := range slices.Backward(revisions) {
		if installed, err := a.store.Open(r.Digest); err == nil {
			all = append(all, Replaced{installed, r.At})
		}
	}
	a.Machine.KeepAssets(all)
}
