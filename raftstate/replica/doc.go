// Package replica keeps a directory on several machines. They form a Raft group, whose state machine is a cutfile.File.
// The group's leader can become the holder, which runs a program in the directory, and commits its changes.
//
// One machine calls [Found], and the others [Join]. Each then runs its [Member]:
//
//	m, err := replica.Open(config)
//	h, err := m.Lead(ctx)          // waits until this member leads
//	err = h.Checkout(dir, freeze)  // once the previous program has exited
//	h.Resume(label)                // and start the program
//	_, err = h.Sync(ctx)           // before anything leaves the program
//
// The leader calls [Member.SetMembers] regularly. A failure ends the Member or the Holder, and never the process; the caller
// makes a new one. The package knows nothing of plugins and balancers. DESIGN.md has the reasons.
//
// This package is unsupported: any release may change, move or delete it.
package replica
