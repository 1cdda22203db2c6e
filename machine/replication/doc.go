// Package replication makes a site's machines a group of package replica, and lets the plugin run on its holder. Each
// machine has an Agent for each site, which acts on what the balancers' leader reports, and reports back.
//
//	agent := replication.New(config)
//	defer agent.Close()
//	verdict, report := agent.Follow(facts) // several times a second
//
// It starts and stops no plugin itself. DESIGN.md has the steps and their reasons.
//
// This package is unsupported: any release may change, move or delete it.
package replication
