package rollout

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// This file plans the return to a stored revision, and refuses one that would not bring the earlier version back.

// Programs has the checksums of the plugins that a revision names but does not store, by their description.
type Programs map[string]string

// programsAfter returns s.Programs with those that ran under s.Start, and without the revisions that are gone.
func (s state) programsAfter(running Programs) map[uint64]Programs {
	all := map[uint64]Programs{}
	for _, r := range s.Record.stored() {
		if programs := s.Programs[r.Number]; programs != nil {
			all[r.Number] = programs
		}
	}
	if len(running) > 0 {
		all[s.Start.Number] = running
	}
	return all
}

// overwritten describes the programs that have been replaced since this machine served a revision.
func (a *Agent) overwritten(number uint64, now Programs) (lines []string) {
	var then Programs
	a.update(func() { then = a.state.Programs[number] })
	for _, name := range slices.Sorted(maps.Keys(now)) {
		if sum := then[name]; sum != "" && sum != now[name] {
			lines = append(lines, fmt.Sprintf("%s is no longer the earlier program, which had SHA-256 %.16s", name, sum))
		}
	}
	return lines
}

// PlanRollback is like PlanReturn, for the revision before the confirmed one. It also fails if that would serve files
// which have been replaced since.
func (c Client) PlanRollback(ctx context.Context, base Record) (*Plan, error) {
	earlier, ok := lastOf(base.Earlier)
	if !ok {
		return nil, fmt.Errorf("no revision before %v is kept", base.Confirmed)
	}
	p, err := c.PlanReturn(ctx, base, earlier.Number)
	if err != nil {
		return nil, err
	}
	if reasons := p.merged(func(e Effects) []string { return e.Unrestored }); len(reasons) > 0 {
		return nil, fmt.Errorf("a rollback would not bring an earlier version back, because %v serves the machine's files as they are now:\n  %s\n"+
			"Put the earlier files back, and repeat the command. Or serve the files as they are with onelease apply --revision %d; "+
			"after that, onelease plugin rollback NAME returns to a plugin's previous program",
			earlier, strings.Join(reasons, "\n  "), earlier.Number)
	}
	return p, nil
}

// PlanReturn is like Plan, for a stored revision. Number 0 is the local configuration. It fails if a restore of a
// plugin's data awaits a release that this revision would not bring.
func (c Client) PlanReturn(ctx context.Context, base Record, number uint64) (*Plan, error) {
	stored := base.stored()
	at := slices.IndexFunc(stored, func(r Revision) bool { return r.Number == number })
	if at < 0 {
		return nil, fmt.Errorf("revision %d is not stored: see onelease apply --list", number)
	}
	p, err := c.plan(ctx, base, stored[at])
	if err != nil {
		return nil, err
	}
	if plugins := p.missedRestores(); len(plugins) > 0 {
		return nil, fmt.Errorf("%v has the running version of %s: %s", stored[at], strings.Join(plugins, ", "), c.adviseRelease(ctx, base, stored[:at]))
	}
	p.Notes = append(p.Notes, p.merged(func(e Effects) []string { return e.Unrestored })...)
	return p, nil
}

func (p *Plan) missedRestores() []string {
	return p.merged(func(e Effects) []string { return e.MissedRestores })
}

// adviseRelease names the newest of the older revisions that would release the plugin of a restore.
func (c Client) adviseRelease(ctx context.Context, base Record, older []Revision) string {
	const advice = "to restore only the data, omit --rollback and --revision"
	for _, r := range slices.Backward(older) {
		var p Plan
		if c.call(ctx, planPath, planRequest{base.Seq, r}, &p) == nil && len(p.missedRestores()) == 0 {
			return fmt.Sprintf("to return to the plugin's previous version, and undo the revisions since, give --revision %d instead; %s", r.Number, advice)
		}
	}
	return advice
}
