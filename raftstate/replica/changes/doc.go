// Package changes finds what has changed in a directory since the last cut of a cutfile.File, and makes the next cut.
//
//	t, err := changes.WatchCheckout(dir, file)
//	if t.Changed() {
//		// Freeze the writers.
//		result, err := t.Cut(encoder.Add)
//		// Let them continue. Add a cutfile.Finish, and apply the entries to the file.
//	}
//
// It neither stops processes nor commits anything. It works only on Linux. ../DESIGN.md explains why no change is missed.
//
// This package is unsupported: any release may change, move or delete it.
package changes
