package renew

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/internal/cluster/dialer"
	"github.com/onelease/onelease/internal/cluster/nodedir"
	"github.com/onelease/onelease/internal/cluster/nodepb"
	"github.com/onelease/onelease/internal/cluster/pki"
	"github.com/onelease/onelease/internal/cluster/roster"
	"github.com/onelease/onelease/internal/lib/retry"
)

const (
	// minRetryDelay and maxRetryDelay bound the delay before the next balancer is tried.
	minRetryDelay = 100 * time.Millisecond
	maxRetryDelay = 2 * time.Second
	// pollInterval is how often a leader of an earlier release, which pushes nothing, is asked for
	// the balancers' addresses.
	pollInterval = 30 * time.Second
	// askTimeout limits the wait of a starting backend for the kind of router.
	askTimeout = 2 * time.Second
)

// follow stays connected to the leader's node list until ctx is canceled.
func (n Node) follow(ctx context.Context, log *slog.Logger) {
	search := dialer.NewLeaderSearch(n.dialer(), n.Balancers, minRetryDelay)
	search.Discover = n.Stored
	for ctx.Err() == nil {
		balancer, start := search.Next(), time.Now()
		leader, followed, err := roster.Follow(ctx, n.dialer(), balancer, n.Report, func(list *nodepb.NodeList) {
			if err := n.storeList(list); err != nil {
				log.Warn("cannot store the balancers' addresses", "err", err)
			}
			if n.Update != nil {
				n.Update(list)
			}
		})
		if followed {
			search.Lost(balancer, time.Since(start))
		}
		if status.Code(err) == codes.Unimplemented {
			if leader, err = n.pollAddresses(ctx); leader == balancer {
				retry.Sleep(ctx, pollInterval)
				continue
			}
		}
		if leader == "" || search.Follow(leader) != nil {
			log.Debug("not following the node list", "balancer", balancer, "err", err)
			search.Pause(ctx, maxRetryDelay)
		}
	}
}

// routerKinds holds the values of nodedir.Info.Routers.
var routerKinds = map[nodepb.Routers]string{nodepb.Routers_ROUTERS_STOCK: "stock", nodepb.Routers_ROUTERS_OWN: "own"}

func (n Node) storeList(list *nodepb.NodeList) error {
	var addrs []string
	for _, b := range roster.OfRole(list, pki.Balancer) {
		addrs = append(addrs, b.GetAddress())
	}
	return n.store(addrs, routerKinds[list.GetRouters()])
}

// store writes the balancers' addresses and the kind of router to Dir, unless they are empty.
func (n Node) store(addrs []string, routers string) error {
	info, err := nodedir.Read(n.Dir)
	if err != nil || len(addrs) == 0 || (slices.Equal(addrs, info.Balancers) && (routers == "" || routers == info.Routers)) {
		return err
	}
	info.Balancers = addrs
	if routers != "" {
		info.Routers = routers
	}
	return info.Write(n.Dir)
}

// Routers returns the kind of router that a backend's cluster uses. If Dir does not record it,
// Routers asks the balancers, and waits briefly for one that knows.
func (n Node) Routers(ctx context.Context) nodepb.Routers {
	info, _ := nodedir.Read(n.Dir) // Upkeep reports an unreadable directory
	for kind, name := range routerKinds {
		if info.Routers == name {
			return kind
		}
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	list, _ := call(ctx, n, func(ctx context.Context, conn *grpc.ClientConn) (*nodepb.NodeList, error) {
		return nodepb.NewNodesClient(conn).List(ctx, &nodepb.ListRequest{})
	}, func(list *nodepb.NodeList) bool { return list.GetRouters() != nodepb.Routers_ROUTERS_UNKNOWN })
	return list.GetRouters()
}
