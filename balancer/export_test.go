package balancer

import "testing"

// IssueDraft is for the tests that use package solo, which imports this one.
var IssueDraft = (*Balancer).issueDraft

// StartLeader runs a Balancer until the test ends, and waits until it leads.
func StartLeader(t *testing.T, cfg Config) *Balancer {
	w := &fixture{t: t, ctx: t.Context()}
	w.start(cfg)
	t.Cleanup(w.stop)
	return w.b
}
