// Package freeze stops processes for a moment, so that their files are as kill -9 would leave them.
//
//	thaw, err := freeze.Families(ctx, pid)
//	// Read the files.
//	thaw()
//
// It uses SIGSTOP, and works only on Linux. If the caller dies meanwhile, the processes stay stopped.
package freeze
