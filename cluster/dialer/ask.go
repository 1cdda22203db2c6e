package dialer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// HedgeDelay is how long a request may be unanswered before the next balancer is asked as well, so
// that a balancer that hangs does not stall a command.
const HedgeDelay = 500 * time.Millisecond

// AskInTurn asks the balancers in turn until a reply is final, and otherwise returns the last
// reply. It does not retry, since a user may be waiting; if none replies, it returns all their
// errors. Several calls of ask may run concurrently. Nodes that must stay connected to the leader
// use a LeaderSearch.
func AskInTurn[R any](ctx context.Context, balancers []string, ask func(ctx context.Context, addr string) (*R, error), final func(*R) bool) (last *R, _ error) {
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	replies := make(chan *R, len(balancers))
	errs := make([]error, len(balancers))
	for next, answered := 0, 0; answered < len(balancers); {
		var hedge <-chan time.Time
		if i := next; i < len(balancers) {
			next++
			hedge = time.After(HedgeDelay)
			asking.Go(func() {
				reply, err := ask(ctx, balancers[i])
				if err != nil {
					errs[i] = fmt.Errorf("balancer %s: %w", balancers[i], err)
				}
				replies <- reply
			})
		}
		select {
		case <-hedge:
		case reply := <-replies:
			if answered++; reply != nil && final(reply) {
				return reply, nil
			}
			last = cmp.Or(reply, last)
		}
	}
	if last != nil {
		return last, nil
	}
	return nil, errors.Join(errs...)
}
