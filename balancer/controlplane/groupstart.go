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

// awaitStart waits until a holder of replicated data serves, and fails unless that is the move's target.
func (c carriage) awaitStart(ctx context.Context, to string, sendProgress func() error) error {
	o := c.dest.owners
	var failure error
	for deadline := time.Now().Add(takeoverTimeout); ; {
		h := o.holderState()
		if h.name == to && h.err != nil && failure == nil {
			failure = h.err
			deadline = time.Now().Add(returnTimeout)
		}

		switch {
		case !h.isReplicated, h.serves && h.name == to:
			return nil
		case h.serves:
			return fmt.Errorf("%w; %s serves the site", cmp.Or(failure, fmt.Errorf("%s has lost the data again", to)), h.name)
		case time.Now().After(deadline):
			return fmt.Errorf("%w; the site is not served: see onelease status", cmp.Or(failure, fmt.Errorf("the plugin has not started on %s", to)))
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
