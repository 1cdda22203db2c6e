package driver

import (
	"log/slog"
	"testing"

	"github.com/onelease/onelease/cluster/controlpb"
)

// A lending is a Driver that has lost its leader, and a Loan that has not begun.
type lending struct {
	*Driver
	loan            *Loan
	tokens, revoked int
}

func newLending() *lending {
	l := new(lending)
	countToken := func(_, _, _ uint64) error {
		l.tokens++
		return nil
	}
	l.Driver = New(Config{}, countToken, slog.New(slog.DiscardHandler))
	l.loan = l.NewLoan(func() { l.revoked++ })
	return l
}

func ignore(*controlpb.FromRouter) {}

func leadersOrders() *controlpb.ToRouter {
	return &controlpb.ToRouter{Orders: &controlpb.RouterOrders{
		Key:      make([]byte, 32),
		Hops:     4,
		Edges:    true,
		Siblings: [][]byte{make([]byte, 32)},
		LeaseSet: &controlpb.LeaseSetStatus{Term: 3, Seq: 9, Expires: 100},
	}}
}

func renewingOrders() *controlpb.ToRouter {
	return &controlpb.ToRouter{Orders: &controlpb.RouterOrders{TunnelOrders: &controlpb.TunnelOrders{}, LeaseSet: &controlpb.LeaseSetStatus{Expires: 200}}}
}

func TestLoanOnlyRenews(t *testing.T) {
	l := newLending()
	l.Handle(leadersOrders())
	l.loan.Begin(ignore)
	l.loan.Handle(renewingOrders())

	config, _ := l.desiredConfig()
	if l.tunnelOrders() == nil || config.Tunnels.Inbound.Length != 4 || len(config.Siblings) != 1 || !l.edges.siteHasEdge {
		t.Errorf("session = %+v with edges %+v, want the loan's orders for tunnels and the leader's other settings", config, l.edges)
	}
	if ls := l.Status().LeaseSet; ls.GetExpires() != 200 || ls.GetSeq() != 9 || l.tokens != 1 {
		t.Errorf("LeaseSet = %v after %d tokens, want the new expiry and only the leader's token", ls, l.tokens)
	}
}

func TestLoanYieldsToALeader(t *testing.T) {
	for name, steps := range map[string]func(*lending){
		"that has come first": func(l *lending) {
			l.SetLeader(ignore)
			l.loan.Begin(ignore)
		},
		"that comes later": func(l *lending) {
			l.loan.Begin(ignore)
			l.SetLeader(ignore)
		},
	} {
		l := newLending()
		l.Handle(leadersOrders())
		steps(l)
		l.loan.Handle(renewingOrders())
		l.loan.End()

		if orders := l.tunnelOrders(); orders != nil || !l.Status().Attached || l.revoked != 1 {
			t.Errorf("with a leader %s: orders = %v, attached = %t, revoked %d times; want none, true and once", name, orders, l.Status().Attached, l.revoked)
		}
	}
}

func TestLoanNeedsALeadersOrders(t *testing.T) {
	l := newLending()
	l.loan.Begin(ignore)
	l.loan.Handle(renewingOrders())
	if l.orders != nil {
		t.Errorf("orders = %v, want none before a leader's", l.orders)
	}
}
