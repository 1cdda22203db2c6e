package fleet

import "time"

// An owner whose machine was lost may be alive. With serve-without-majority, only the netDB shows it that it has a
// successor. The loss of its leases usually causes a publication, but it may have had none.

// A takeover is the replacement of such an owner, which a publication must follow.
type takeover struct {
	publications uint64 // how many there were before
	dueAt        time.Time
}

// AnnounceTakeover makes sure that a LeaseSet is published soon. Call it before the new owner is attached.
func (f *Fleet) AnnounceTakeover() {
	f.plan.Presume(false)
	t := &takeover{publications: f.plan.Status().Publications, dueAt: time.Now().Add(f.config.TakeoverTime)}
	f.update(func() { f.takeover = t })
}

// announceTakeoverLocked makes a LeaseSet due if nothing else has caused a publication in time.
func (f *Fleet) announceTakeoverLocked() {
	t := f.takeover
	if t == nil || time.Now().Before(t.dueAt) {
		return
	}

	f.takeover = nil
	if f.plan.Status().Publications == t.publications {
		f.plan.Invalidate()
		f.renewalUrgent = true
	}
}
