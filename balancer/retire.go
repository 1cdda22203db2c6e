package balancer

import "time"

// Retire stops publishing, so that another program can take over the Destination. published is the
// date that the successor proposes for its next LeaseSet. Retire returns that or a later date,
// which the successor must use. The successor calls it before each LeaseSet. Only a restart makes
// the Balancer publish again.
func (b *Balancer) Retire(published time.Time) time.Time {
	var afterTurn []func()
	defer func() {
		for _, finish := range afterTurn {
			finish()
		}
	}()

	b.issuer.TakeTurn()
	defer b.issuer.EndTurn()

	granted, renew := b.issuer.Retire(published)
	for _, p := range b.planners() {
		afterTurn = append(afterTurn, p.Retire(renew))
	}
	return granted
}

// Retired reports whether another program publishes the Destination's LeaseSets: see Retire.
func (b *Balancer) Retired() bool { return b.issuer.Retired() }
