// Package doctor implements "onelease doctor". It checks a setup before or while it runs, and
// suggests a fix for each fault.
//
//	report := doctor.Run(ctx, doctor.Config{Keys: []string{"site.dat"}, Routers: routers})
//	for _, r := range report.Results {
//		fmt.Println(r.State, r.Check, r.On, r.Found, r.Cure)
//	}
//
// Table lists all checks and the faults that they find. docs/troubleshooting.md is generated from
// it, and a test provokes each fault.
//
// The checks change nothing: they open throwaway Destinations on routers, and no session with the
// operator's keys. They therefore cannot learn what a stock router does not report to a client: the
// leases in the netDB, or which machine published them. Such a result is Unknown, with the reason.
// The package is not meant for monitoring; use a running node's status for that.
//
// This package is unsupported: any release may change, move or delete it.
package doctor
