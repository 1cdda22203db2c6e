package controlplane

import (
	"context"
	"time"

	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/ctlwire"
)

// An exclusive owner serves only while it has a permit. Only the owner in the replicated state can
// have one, because another backend is appointed only after the last permit has ended:
//
//	granting --another backend is elected--> recalling --confirmed, or expired--> void --appointed--> granting
//	    ^----------the owner is elected again----/

// permitMargin allows for clocks of different speeds, and for the time that an owner needs to reset
// its streams.
const permitMargin = time.Second

// A permit is the leader's record of the exclusive owner's permit. It is guarded by owners.mu.
type permit struct {
	term    uint64    // the leadership that the record belongs to
	endsAt  time.Time // no permit of any leader lasts longer
	granted ownership // the last ownership that this leader has permitted
	// recall numbers the recall in progress, or is 0. recalledOn is the connection that it was sent on.
	recall, lastRecall uint64
	recalledOn         *backendConn
	// void is an ownership that gets no more permits, because its successor may have been committed.
	void ownership
}

// permitLocked returns the record of the current leadership. A new leader assumes that its
// predecessor has just granted a permit.
func (o *owners) permitLocked() *permit {
	if term := o.node.store.Term(); o.permit.term != term {
		o.permit = permit{
			term:       term,
			lastRecall: o.permit.lastRecall,
			endsAt:     time.Now().Add(ctlwire.PermitLifetime + permitMargin),
		}
	}
	return &o.permit
}

// recallLocked ends the permit of the last owner if next is another backend, and returns how much
// longer that may take. Otherwise it lets the permits continue.
func (o *owners) recallLocked(last ownership, next *backendConn) time.Duration {
	p := o.permitLocked()
	if next == nil || next.name == last.backend || !o.dest.isExclusive() {
		p.recall = 0
		p.recalledOn = nil
		return 0
	}
	left := time.Until(p.endsAt)
	if left <= 0 {
		p.recall = 0
		p.recalledOn = nil
		p.void = last
		return 0
	}
	if current := o.conns[last.backend]; p.recall == 0 || current != p.recalledOn {
		p.lastRecall++
		p.recall = p.lastRecall
		p.recalledOn = current
		if current != nil {
			o.sendLocked(current, permitMessage(&clusterpb.Permit{Recall: p.recall}))
		}
	}
	return left
}

func permitMessage(m *clusterpb.Permit) *clusterpb.ToBackend {
	return &clusterpb.ToBackend{Kind: &clusterpb.ToBackend_Permit{Permit: m}}
}

// handlePermit handles a backend's request for a permit, or its confirmation of a recall.
func (o *owners) handlePermit(l *backendConn, m *clusterpb.Permit) {
	if m.GetRecall() != 0 {
		o.mu.Lock()
		defer o.mu.Unlock()
		if p := o.permitLocked(); p.recall == m.GetRecall() && p.recalledOn == l {
			p.endsAt = time.Now()
			o.wakeUp()
		}
		return
	}
	select {
	case l.granting <- struct{}{}:
		go func() {
			o.grant(l, m)
			<-l.granting
		}()
	default: // the backend asks again twice a second
	}
}

// grant permits an exclusive owner to serve, if a majority confirms that this balancer still leads.
// Any later leader is therefore elected after the request, from which the permit counts.
func (o *owners) grant(l *backendConn, request *clusterpb.Permit) {
	ctx, cancel := context.WithTimeout(o.dest.ctx, ctlwire.PermitLifetime)
	defer cancel()
	term := o.node.store.Term()
	if o.node.catchUp(ctx) != nil || o.node.store.ConfirmLeadership(ctx) != nil {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	p := o.permitLocked()
	current := o.dest.ownership()
	owns := o.conns[l.name] == l && l.heldOwnership == current && o.dest.isExclusive()
	e := o.factsLocked(current, time.Now())
	chosen := owns && e.Choice.Chosen == l.name && e.Objection(e.Find(l.name)) == ""
	granting := p.term == term && p.recall == 0 && p.void != current
	if chosen && granting && e.Find(l.name).Shows(e.Choice) {
		p.granted = current
		p.endsAt = time.Now().Add(ctlwire.PermitLifetime + permitMargin)
		o.sendLocked(l, permitMessage(request))
		if e.Choice.Awaited {
			o.wakeUp()
		}
	}
}
