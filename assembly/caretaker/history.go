package caretaker

import (
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
)

// dateLag is how far the Caretaker's LeaseSets are dated behind its clock. Floodfills and visitors keep the LeaseSet with
// the latest date, so a leader's wins even if it is stored late, or if that leader's clock is somewhat behind.
const dateLag = 30 * time.Second

// A history holds what a Caretaker knows of the site's LeaseSets.
type history struct {
	inherited time.Time        // the last date from before the outage
	own       []*i2p.LeaseSet2 // those signed since, in the order of their dates
	expires   time.Time        // the latest expiry of any
}

// inherit adds a LeaseSet that was signed for this owner by a leader, or in an earlier outage.
func (h *history) inherit(published, expires time.Time) {
	h.inherited = later(h.inherited, published)
	h.expires = later(h.expires, expires)
}

// add adds a LeaseSet that the Caretaker has signed, and forgets those that no floodfill returns any more.
func (h *history) add(ls *i2p.LeaseSet2) {
	h.own = slices.DeleteFunc(h.own, func(old *i2p.LeaseSet2) bool { return ls.Published.Sub(old.Expires) > i2p.MaxLeaseSetLife })
	h.own = append(h.own, ls)
	h.expires = later(h.expires, ls.Expires)
}

// knows reports whether a LeaseSet is from before the outage, or the Caretaker's own. A successor's may be older than
// the last of those, so a comparison of the dates would not do.
func (h *history) knows(ls *i2p.LeaseSet2) bool {
	isSame := func(own *i2p.LeaseSet2) bool {
		return own.Published.Equal(ls.Published) && slices.EqualFunc(own.Leases, ls.Leases, i2p.Lease.SameTunnel)
	}
	return !ls.Published.After(h.inherited) || slices.ContainsFunc(h.own, isSame)
}

// nextDate returns the date of a LeaseSet that is signed at now. It is later than all earlier ones.
func (h *history) nextDate(now time.Time) time.Time {
	last := h.inherited
	if len(h.own) > 0 {
		last = later(last, h.own[len(h.own)-1].Published)
	}
	return later(now.Add(-dateLag).Truncate(time.Second), last.Add(time.Second))
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
