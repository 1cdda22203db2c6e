// Package reload is a backend's side of "onelease plugin reload --cluster". The backend asks the
// leader for orders, so it needs no open port. An order names a service and a Verb, and nothing else.
//
//	reload.Serve(ctx, search, reloadService)
//
// This package is unsupported: any release may change, move or delete it.
package reload

import (
	"context"
	"strings"
	"time"

	"github.com/onelease/onelease/cluster/dialer"
	"github.com/onelease/onelease/cluster/reloadpb"
)

const (
	// PollInterval is how long the leader holds a request for which it has no order.
	PollInterval = 10 * time.Second
	// PickupTimeout is how long a running backend may take to receive an order, even if it is still
	// waiting for a previous leader that hangs.
	PickupTimeout = PollInterval + 2*requestTimeout + maxRetryDelay

	requestTimeout = 5 * time.Second
	maxRetryDelay  = 5 * time.Second
)

// A Verb precedes the service's name in an order.
type Verb string

// The verbs. Inspect and CheckMove change nothing. CheckMove names no service, and fails if the site's data cannot be carried.
// Flush names none either, and restarts the plugins that may have data only in their memory.
// Date names none, changes nothing, and reports how old the backend's own files are.
const (
	Reload    Verb = ""
	Rollback  Verb = "rollback:"
	Inspect   Verb = "inspect:"
	CheckMove Verb = "check-move:"
	Flush     Verb = "flush:"
	Date      Verb = "date:"
)

// Order returns the order that applies v to a service.
func (v Verb) Order(service string) string { return string(v) + service }

// ParseOrder is the inverse of Verb.Order.
func ParseOrder(order string) (v Verb, service string) {
	for _, v := range []Verb{Rollback, Inspect, CheckMove, Flush, Date} {
		if service, ok := strings.CutPrefix(order, string(v)); ok {
			return v, service
		}
	}
	return Reload, order
}

// A Func carries out an order. If it is nil, the backend has no plugins.
type Func func(ctx context.Context, order string) *reloadpb.Result

// Serve carries out the leader's orders, one at a time, until ctx is canceled.
func Serve(ctx context.Context, search dialer.LeaderSearch, reload Func) {
	search.Run(ctx, func(balancer string) dialer.Attempt {
		leader, led := poll(ctx, search.Dialer, balancer, reload)
		return dialer.Attempt{Redirect: leader, Led: led, MaxDelay: maxRetryDelay}
	})
}

// poll takes orders from a balancer for as long as that leads, and returns the leader that it names.
// Errors are not reported, since the backend's other connections to the leader have the same ones.
func poll(ctx context.Context, d dialer.Dialer, balancer string, reload Func) (leader string, led bool) {
	conn, err := d.Connect(balancer)
	if err != nil {
		return "", false
	}
	defer conn.Close()
	client := reloadpb.NewReloadsClient(conn)
	for ; ; led = true {
		request, cancel := context.WithTimeout(ctx, PollInterval+requestTimeout)
		order, err := client.Next(request, &reloadpb.NextRequest{})
		cancel()
		if err != nil || !order.GetLeads() {
			return order.GetLeaderAddress(), led
		}
		if order.GetId() == 0 {
			continue
		}
		result := &reloadpb.Result{Absent: true}
		if reload != nil {
			result = reload(ctx, order.GetService())
		}
		result.Id = order.GetId()
		request, cancel = context.WithTimeout(ctx, requestTimeout)
		_, _ = client.Finish(request, result) // if it fails, the operator's request times out
		cancel()
	}
}
