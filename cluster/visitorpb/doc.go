// Package visitorpb is generated from visitors.proto: the service through which an operator lists and
// blocks the visitors of a cluster's backends. Package visitors is the backends' side, and
// balancer/controlplane the leader's.
//
// This package is unsupported: any release may change, move or delete it.
package visitorpb
