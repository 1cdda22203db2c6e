// Package statepb defines the persistent formats of the balancers' replicated state: commands in
// the raft log, and snapshots. It is generated from state.proto by
//
//	go -C tools run ./protogen -root .. raftstate/statepb/state.proto
//
// This package does no validation. Use package raftstate/ledger to build and validate the messages.
//
// This package is unsupported: any release may change, move or delete it.
package statepb
