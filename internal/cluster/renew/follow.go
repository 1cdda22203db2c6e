package renew

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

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
	if err != nil || len(addrs) == 0 || slices.Equal(addrs, info.Balancers) && (routers == "" || routers == info.Routers) {
		return err
	}
	if info.Balancers = addrs; routers != "" {
		info.Routers = routers
	}
	return info.Write(n.Dir)
}

// Routers returns the kind of router that a backend's cluster uses. If Dir does not record it,
// Routers asks all balancers, and waits briefly for one that knows.
func (n Node) Routers(ctx context.Context) nodepb.Routers {
	info, _ := nodedir.Read(n.Dir) // Upkeep reports an unreadable directory
	for kind, name := range routerKinds {
		if info.Routers == name {
			return kind
		}
	}
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	answers := make(chan *nodepb.NodeList, len(n.Balancers))
	for _, addr := range n.Balancers {
		asking.Go(func() { answers <- n.listAt(ctx, addr) })
	}
	for range n.Balancers {
		if kind := (<-answers).GetRouters(); kind != nodepb.Routers_ROUTERS_UNKNOWN {
			return kind
		}
	}
	return nodepb.Routers_ROUTERS_UNKNOWN
}

// listAt returns one balancer's node list, or nil if it does not answer.
func (n Node) listAt(ctx context.Context, addr string) *nodepb.NodeList {
	conn, err := n.dialer().Connect(addr)
	if err != nil {
		return nil
	}
	defer conn.Close()
	list, _ := nodepb.NewNodesClient(conn).List(ctx, &nodepb.ListRequest{})
	return list
}
