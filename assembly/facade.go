package assembly

import "github.com/onelease/onelease/backend"

// These functions look behind the types of package onelease, for our commands, demos and tests. That package
// imports this one, so its initialization sets them, and their parameters cannot name its types. Each panics
// if its argument has another type than its comment says.
var (
	// SiteOf returns the Site of an *onelease.Node.
	SiteOf func(node backend.Node) *Site

	// HostingOf returns the Hosting of an *onelease.Hosting.
	HostingOf func(hosting any) *Hosting

	// RoutersOf converts a []onelease.Router that does not use the short form Edge.
	RoutersOf func(routers any) []Router

	// SpecOf converts an *onelease.Config, whose short forms for routers it first expands in place. It validates
	// the settings that do not depend on where the balancers run.
	SpecOf func(config any) (Spec, error)
)
