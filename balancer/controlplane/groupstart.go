package controlplane

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/onelease/onelease/internal/retry"
)

// A move of replicated data is committed before the plugin starts on its target. If that start fails, the target gives
// way like any failing holder. This file lets the command wait for the outcome.

// returnTimeout is how long a command waits for a holder to give way whose plugin does not start.
const returnTimeout = 20 * time.Second

// awaitStart waits until a holder of replicated data serves, and fails unless that is the move's target. A plugin that
// starts slowly has until the failover delay makes its machine give way.
func (c carriage) awaitStart(ctx context.Context, to string, sendProgress func() error) error {
	o := c.dest.owners
	notStarted := fmt.Errorf("the plugin has not started on %s", to)
	deadline := time.Now().Add(takeoverTimeout + o.facts().FailoverDelay())
	var failure error
	for {
		h := o.holderState()
		if h.name == to && h.err != nil && failure == nil {
			failure = h.err
			deadline = time.Now().Add(returnTimeout)
		}

		switch {
		case !h.isReplicated, h.serves && h.name == to:
			return nil
		case h.serves:
			return fmt.Errorf("%w; %s serves the site", cmp.Or(failure, notStarted), h.name)
		case time.Now().After(deadline):
			return fmt.Errorf("%w; the site is not served: see onelease status", cmp.Or(failure, notStarted))
		case !o.node.store.Leader().Self:
			return errLeaderLost
		}

		if err := sendProgress(); err != nil {
			return err
		}
		if !retry.Sleep(ctx, progressInterval) {
			return ctx.Err()
		}
	}
}

// A holderState describes the chosen backend of a site with replicated data.
type holderState struct {
	isReplicated bool
	name         string
	serves       bool
	err          error // why its plugin does not start
}

func (o *owners) holderState() holderState {
	o.mu.Lock()
	defer o.mu.Unlock()
	e := o.factsLocked(o.dest.ownership(), time.Now())

	h := holderState{isReplicated: e.Choice.Group.IsActive(), name: e.Choice.Chosen}
	h.err = o.startErrorLocked(h.name)
	h.serves = hasServingHolder(e) && !e.GroupLeader().Starting
	return h
}
