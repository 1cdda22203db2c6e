package fleet

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/leaseplan"
)

// Identity holds the leader's own information about an owner, as opposed to what the owner reports.
type Identity struct {
	// Name and Fence are empty without a cluster.
	Name  string
	Fence []byte
	// Keys returns the public keys of the owner's sessions for the given encryption types.
	Keys func([]i2p.CryptoType) ([]i2p.EncryptionKey, error)
}

// An Owner is the connection of the backend that holds the encrypted sessions.
type Owner struct {
	Identity
	fleet    *Fleet
	box      mailbox[*controlpb.ToOwner]
	ctx      context.Context
	cancel   context.CancelFunc
	renewSem chan struct{} // semaphore for Renew requests

	// Fleet.mu guards these.
	report   *controlpb.OwnerReport
	orders   *controlpb.OwnerOrders
	leaseSet []byte
	audience *controlpb.Audience // of leaseSet; nil for a public Destination
	welcomed bool                // see Fleet.welcomeOwner
	// lastLoss is the number of the last loss that it was ordered to announce, at lastLossAt.
	lastLoss   uint64
	lastLossAt time.Time
}

// maxRenewing bounds an owner's concurrent requests for LeaseSets.
const maxRenewing = 16

var (
	errTooManyRequests = errors.New("too many LeaseSets are waiting to be signed")
	errNotReady        = errors.New("the leader is waiting for routers")
)

// AttachOwner connects an owner, and detaches the previous one. Calls to deliver do not overlap,
// and may block.
func (f *Fleet) AttachOwner(id Identity, deliver func(*controlpb.ToOwner)) *Owner {
	o := &Owner{Identity: id, fleet: f, renewSem: make(chan struct{}, maxRenewing)}
	o.box.deliver = deliver
	o.ctx, o.cancel = context.WithCancel(f.ctx)
	f.update(func() {
		f.owner.detachLocked()
		f.owner = o
	})
	return o
}

// keys returns the public keys of the owner's sessions.
func (o *Owner) keys() ([]i2p.EncryptionKey, error) {
	o.fleet.mu.Lock()
	var types []i2p.CryptoType
	for _, t := range o.report.GetKeyTypes() {
		types = append(types, i2p.CryptoType(t))
	}
	o.fleet.mu.Unlock()
	return o.Keys(types)
}

// welcomeOwner gives a new owner the current LeaseSet if that has the owner's keys, so that the netDB
// does not show the change. Otherwise it makes a new LeaseSet due.
func (f *Fleet) welcomeOwner() {
	f.mu.Lock()
	o := f.owner
	isNew := o != nil && o.report != nil && !o.welcomed
	f.mu.Unlock()
	if !isNew {
		return
	}

	keys, err := o.keys()
	sameKey := func(a, b i2p.EncryptionKey) bool { return a.Type == b.Type && bytes.Equal(a.Key, b.Key) }

	f.mu.Lock()
	defer f.mu.Unlock()
	o.welcomed = true
	ls := f.currentLeaseSet
	hasOwnersKeys := ls != nil && err == nil && slices.EqualFunc(keys, ls.Keys, sameKey)
	if hasOwnersKeys && ls.Expires.After(f.config.Now()) {
		o.setLeaseSet(ls)
	} else {
		f.plan.Invalidate()
	}
}

// Done returns a channel that is closed when the owner is detached.
func (o *Owner) Done() <-chan struct{} { return o.ctx.Done() }

// Detach reports that the connection has closed, or that the backend is no longer the owner.
func (o *Owner) Detach() { o.fleet.update(o.detachLocked) }

func (o *Owner) detachLocked() {
	if o == nil || o.fleet.owner != o {
		return
	}
	o.cancel()
	o.fleet.owner = nil
	for _, r := range o.fleet.routers {
		r.setRoute(nil, o.fleet.config.Now())
		if r.isHosted() {
			r.conn.detachLocked()
		}
	}
}

func (r *router) setRoute(route *controlpb.OwnerReport_Route, now time.Time) {
	r.route = route
	switch wasSuspected := r.suspected.Swap(route.GetSuspected()); {
	case !route.GetSuspected():
		r.suspectedSince = time.Time{}
	case !wasSuspected:
		r.suspectedSince = now
	}
}

func (o *Owner) send(m *controlpb.ToOwner) {
	if !o.box.post(m) {
		o.cancel()
	}
}

// Handle processes a message from the owner. It does not wait for signatures.
func (o *Owner) Handle(m *controlpb.FromOwner) {
	f := o.fleet
	f.update(func() {
		if f.owner != o {
			return
		}
		if m.GetReport() != nil {
			o.handleReportLocked(m.GetReport())
		}
		if i, known := f.searchLocked(m.GetRouter().GetName()); known {
			o.handleRouterLocked(f.routers[i], m.GetRouter())
		}
		if m.GetRenew() != nil {
			o.handleRenew(m.GetRenew())
		}
	})
}

func (o *Owner) handleRouterLocked(r *router, m *controlpb.FromRouter) {
	if !r.isHosted() {
		return
	}
	if err := r.conn.handleLocked(m); err != nil {
		r.report = &controlpb.RouterReport{State: ctlwire.Down, Error: fmt.Sprint("invalid report: ", err)}
		r.leases = nil
	}
}

func (o *Owner) handleReportLocked(report *controlpb.OwnerReport) {
	f := o.fleet
	if report.GetPublish() && !o.report.GetPublish() {
		f.plan.Publish()
	}
	if o.report == nil && f.currentLeaseSet == nil {
		f.inheritedLeaseSet = report.GetWasReachable()
	}

	o.report = report
	for _, r := range f.routers {
		r.route = nil
	}

	for _, route := range report.GetRoutes() {
		hosted := route.GetAddress() == ""
		_, known := f.searchLocked(route.GetName())
		if len(route.GetAddress()) > maxText {
			continue
		}
		isRemoved := !known && !hosted && f.config.Removed(route.GetName())
		if isRemoved {
			continue
		}

		r, err := f.routerLocked(route.GetName())
		if err != nil {
			continue
		}
		if hosted && r.isRemote() { // another frontend has that name
			continue
		}

		if !f.pool.started && r.awaitedUntil.IsZero() {
			r.inheritWait(route)
		}
		r.setRoute(route, f.config.Now())
		lacksAddress := r.report == nil && r.address == ""
		if hosted || lacksAddress { // a frontend's own report overrides it
			r.address = route.GetAddress()
		}
		if hosted && r.conn == nil {
			send := func(m *controlpb.ToRouter) { o.send(&controlpb.ToOwner{Router: m}) }
			conn := f.connectLocked(r, f.config.TakeoverTime, send)
			conn.hosted = true
		}
	}

	// Remove routers that only an earlier owner could reach, through an access file. They are no
	// longer part of the site.
	f.removeLocked(func(r *router) bool { return r.address == "" && r.route == nil && !r.isRemote() })
}

func (o *Owner) handleRenew(request *controlpb.Renew) {
	reply := func(detour []byte, err error) {
		o.send(&controlpb.ToOwner{Renewed: &controlpb.Renewed{
			Id:     request.GetId(),
			Detour: detour,
			Error:  ctlwire.Text(err),
		}})
	}

	select {
	case o.renewSem <- struct{}{}:
	default:
		reply(nil, errTooManyRequests)
		return
	}

	go func() {
		defer func() { <-o.renewSem }()
		if request.GetDetour() {
			reply(o.fleet.plan.Detour())
		} else {
			reply(nil, o.fleet.renew())
		}
	}()
}

// renew signs a LeaseSet now, if one is due, and sends it to the owner.
func (f *Fleet) renew() error {
	f.welcomeOwner()
	f.mu.Lock()
	canSign := f.pool.started && f.canSignLocked()
	f.mu.Unlock()
	if !canSign {
		return errNotReady
	}

	err := f.plan.Renew()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.orderOwnerLocked()
	return err
}

// setLeaseSet sets the LeaseSet of the owner's next orders. The caller must hold Fleet.mu.
func (o *Owner) setLeaseSet(ls *leaseplan.Signed) {
	o.leaseSet = ls.Bytes
	o.audience = nil
	if a := ls.Audience; a != nil {
		o.audience = &controlpb.Audience{Revision: a.Revision, Readers: a.Readers, First: a.First, Replaced: a.Replaced}
	}
}

// orderOwnerLocked sends the owner's orders if they have changed.
func (f *Fleet) orderOwnerLocked() {
	o := f.owner
	if o == nil || o.report == nil {
		return
	}

	f.passLossLocked(o)
	orders := &controlpb.OwnerOrders{LeaseSet: o.leaseSet, Audience: o.audience, LastLoss: new(o.lastLoss)}
	for _, r := range f.routers {
		orders.Routes = append(orders.Routes, &controlpb.OwnerOrders_Route{
			Name:      r.name,
			Address:   r.address,
			Leaving:   !r.inService() && r.ownerConnected(),
			AwaitedMs: r.awaitedMs(),
		})
	}

	if !proto.Equal(orders, o.orders) {
		o.orders = orders
		o.send(&controlpb.ToOwner{Orders: orders})
	}
}
