package controlplane

import (
	"errors"

	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/balancer/fleet"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/raftstate/ledger"
)

// fleet returns the leader's planner for Onelease routers.
func (d *destination) fleet() (*fleet.Fleet, error) {
	if b := d.balancer.Load(); b != nil {
		return b.Fleet()
	}
	return nil, ledger.ErrNotLeader
}

// onStockRouters reports whether stock routers' frontends have joined. If none has, and the cluster
// has had an owner, it starts the planner as a side effect, so that the status shows the outage
// before any frontend or backend attaches.
func (o *owners) onStockRouters(last ownership) bool {
	if last.backend == "" && o.count() == 0 {
		return false
	}
	_, err := o.dest.fleet()
	return errors.Is(err, balancer.ErrMixedRouters)
}

// handlePlan passes a message from the owner to the planner.
func (o *owners) handlePlan(l *backendConn, m *controlpb.FromOwner) {
	o.mu.Lock()
	if m.GetAttach() {
		o.attachPlanLocked(l)
	}
	plan := l.plan
	o.mu.Unlock()
	if plan != nil {
		plan.Handle(m)
	}
}

var detachedMessage = &clusterpb.ToBackend{Kind: &clusterpb.ToBackend_Plan{Plan: &controlpb.ToOwner{Detached: true}}}

func (o *owners) attachPlanLocked(l *backendConn) {
	l.detachPlanLocked()
	planner, err := o.dest.fleet()
	if err != nil || l.heldOwnership != o.dest.ownership() || o.conns[l.name] != l {
		o.sendLocked(l, detachedMessage)
		return
	}
	if o.lostUnseen {
		o.lostUnseen = false
		planner.NoteUnknownLoss()
	}
	if o.lostMachine {
		o.lostMachine = false
		planner.AnnounceTakeover()
	}

	plan := planner.AttachOwner(fleet.Identity{
		Name:  l.name,
		Fence: ctlwire.Fence(l.heldOwnership.generation, l.heldOwnership.number),
		Keys:  func(types []i2p.CryptoType) ([]i2p.EncryptionKey, error) { return o.dest.sessionKeys(types) },
	}, func(m *controlpb.ToOwner) {
		select {
		case l.planOut <- &clusterpb.ToBackend{Kind: &clusterpb.ToBackend_Plan{Plan: m}}:
		case <-l.done:
		}
	})
	l.plan = plan
	go func() {
		<-plan.Done() // a new policy replaces the planner
		o.mu.Lock()
		defer o.mu.Unlock()
		if l.plan == plan {
			l.detachPlanLocked()
			o.sendLocked(l, detachedMessage)
		}
	}()
}

func (l *backendConn) detachPlanLocked() {
	if l.plan != nil {
		l.plan.Detach()
		l.plan = nil
	}
}

// sessionKeys returns the public keys of the owners' sessions. The leader derives the keys itself,
// so that no backend can make it list different keys in a LeaseSet.
func (d *destination) sessionKeys(types []i2p.CryptoType) (all []i2p.EncryptionKey, err error) {
	keys, ok := d.memory.Keys()
	if !ok {
		return nil, errLocked
	}
	key, err := keys.EpochKey(endpoint.KeyEpoch + ctlwire.KeyEpochOf(d.issued().Epoch))
	if err != nil {
		return nil, err
	}
	return ratchet.EncryptionKeys(key, types)
}
