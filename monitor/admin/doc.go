// Package admin implements a node's admin address, which serves its metrics, readiness, status and
// profiles. Each role describes itself with a Snapshot. The names and meanings of all metrics are
// in one table, from which docs/metrics.md is generated. The address is read-only, and reveals
// nothing about individual visitors or users.
//
//	endpoint, err := admin.Open(admin.Config{Listen: "127.0.0.1:7680"})
//	defer endpoint.Serve(func() *admin.Snapshot { ... })()
//
// Applications link it through package monitor, so it must register nothing on
// http.DefaultServeMux: see Diagnostics.
//
// This package is unsupported: any release may change, move or delete it.
package admin
