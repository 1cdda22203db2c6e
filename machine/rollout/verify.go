package rollout

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// Conclude asks the machines whether all of a confirmed plan has taken effect, and prints the result. It returns an error
// if a protection or a return to older data has not, or if a site's data has ended up on a drained machine.
func (c Client) Conclude(ctx context.Context, p *Plan) error {
	var d Data
	if c.call(ctx, allDataPath, p.Trial.Machines, &d) != nil {
		d.Silent = p.Trial.Machines
	}
	waiting, err := p.verify(d)
	switch {
	case err != nil:
		return err
	case len(waiting) > 0:
		fmt.Fprintf(c.Progress, "The machines serve %v, but its one-at-a-time has not taken effect yet:\n  %s\n", p.Trial.Revision, strings.Join(waiting, "\n  "))
	case !p.Empty():
		fmt.Fprintf(c.Progress, "Done: %v is in force.\n", p.Trial.Revision)
	}
	return nil
}

// verify returns a line for each change that is still waiting, but endangers no data.
func (p *Plan) verify(d Data) (waiting []string, err error) {
	if len(d.Unbound) > 0 {
		return nil, fmt.Errorf("%v is confirmed, but one-at-a-time has not taken effect:\n  %s\nThe machines keep trying, and need a leader: see onelease status",
			p.Trial.Revision, strings.Join(d.Unbound, "\n  "))
	}

	changesLiveCopy := slices.ContainsFunc(p.Effects, func(e Effects) bool { return len(e.LiveCopies) > 0 })
	if len(d.Drained) > 0 && (p.mayGetData() || changesLiveCopy) {
		return nil, fmt.Errorf("%v is confirmed, but visitors do not get all data:\n  %s", p.Trial.Revision, strings.Join(d.Drained, "\n  "))
	}

	changesList := slices.ContainsFunc(p.Effects, func(e Effects) bool { return e.ChangesList })
	if !changesList && !p.Empty() {
		return nil, nil
	}
	waiting = slices.Compact(slices.Sorted(slices.Values(d.Waiting)))
	if changesList && len(d.Silent) > 0 {
		waiting = append(waiting, "there is no confirmation from "+strings.Join(d.Silent, ", ")+": see onelease status")
	}
	return waiting, nil
}
