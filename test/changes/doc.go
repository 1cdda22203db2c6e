// Package changes tests that a change takes effect whole, or not at all. It is a black box around the program, on a
// private network.
//
// A seed generates two definitions. A scenario starts the first on one machine or on three, and moves between the two
// with "onelease reload" or "onelease apply": as they are, with a fault, or with a machine that is killed meanwhile.
// After each step it compares what visitors get, the status and the replicated state with those of a fresh start of the
// definition that the command has reported as in force. A failure prints the seed, the definitions and the logs.
//
// The plugins convert their data, and a visitor keeps posting notes to them. Each acknowledged note must afterwards be
// served, or lie in a directory that a command has named. A refused definition must leave no data converted, and no
// process or service running. With every third seed, one plugin saves its notes only when it stops.
//
// TestChanges is the quick form, and "make soak-changes" runs TestSoakChanges. That prints its ten new seeds, which are
// consecutive so that both commands run on both sizes. ONELEASE_FULL=1 selects the seeds 1 to 100. To repeat one seed:
//
//	ONELEASE_SOAK=1 ONELEASE_SEED=17 go test ./test/changes -run TestSoakChanges -seeds 1
//
// The flag -program tests another build. With release 0.6, TestChanges finds that a plugin cannot take the port of a
// built-in service, that a rollback moves the live copy, that a revision which crashes the process is adopted again at each
// start, and that a deleted client is not revoked:
//
//	git worktree add ../0.6 "$(test/released/releases/commit.sh 0.6)"
//	go -C ../0.6 build ./cmd/onelease
//	ONELEASE_TEST=long go test ./test/changes -program "$PWD/../0.6/onelease"
package changes
