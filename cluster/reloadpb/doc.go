// Package reloadpb is generated from reload.proto: the service through which an operator reloads a
// plugin on a cluster's backends. Package reload is the backends' side, and balancer/controlplane the
// leader's.
//
// This package is unsupported: any release may change, move or delete it.
package reloadpb
