package driver

import (
	"google.golang.org/protobuf/proto"

	"github.com/onelease/onelease/cluster/controlpb"
)

// A Loan lets a planner in this process renew a Driver's leases while there is no leader; see package caretaker.
// It changes no setting and no fencing token, so the next leader finds both as the last one has left them.
type Loan struct {
	driver  *Driver
	revoked func()
}

// NewLoan returns a Loan that has not begun. It calls revoked, which must not block, if the Driver has or gets a leader.
func (d *Driver) NewLoan(revoked func()) *Loan { return &Loan{driver: d, revoked: revoked} }

// Begin is like Driver.SetLeader. It does nothing if the Driver has never had a leader.
func (l *Loan) Begin(send func(*controlpb.FromRouter)) {
	d := l.driver
	d.loanMu.Lock()
	defer d.loanMu.Unlock()
	d.mu.Lock()
	hasLeader := d.leader != nil
	hasOrders := d.orders != nil
	d.mu.Unlock()

	switch {
	case hasLeader:
		l.revoked()
	case hasOrders:
		d.loan = l
		d.setLeader(send)
	}
}

// End ends the Loan, unless a leader has done so.
func (l *Loan) End() {
	d := l.driver
	d.loanMu.Lock()
	defer d.loanMu.Unlock()
	if d.loan == l {
		d.loan = nil
		d.setLeader(nil)
	}
}

// Handle is like Driver.Handle, while the Loan lasts.
func (l *Loan) Handle(m *controlpb.ToRouter) {
	d := l.driver
	d.loanMu.Lock()
	defer d.loanMu.Unlock()
	if d.loan != l {
		return
	}

	if m.GetOrders() != nil {
		d.update(func() { d.renewOrdersLocked(m.GetOrders()) })
	}
	if m.GetRequest() != nil {
		d.handleRequest(m.GetRequest(), func(_, _, _ uint64) error { return nil })
	}
}

// renewOrdersLocked replaces those of the last leader's orders that concern the leases.
func (d *Driver) renewOrdersLocked(o *controlpb.RouterOrders) {
	d.orders = proto.CloneOf(d.orders)
	d.orders.TunnelOrders = o.GetTunnelOrders()

	if o.GetLeaseSet() != nil {
		ls := proto.CloneOf(o.GetLeaseSet())
		ls.Term = d.status.LeaseSet.GetTerm()
		ls.Seq = d.status.LeaseSet.GetSeq()
		d.status.LeaseSet = ls
	}
}
