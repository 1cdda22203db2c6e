package rollout

import (
	"context"
	"slices"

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
