// Package cutfile stores a directory tree in one bbolt file, which is the state machine of package replica. The file
// always shows one whole cut: the tree as it was at one moment.
//
// A cut arrives as a series of entries, which an [Encoder] makes and [File.Apply] applies. [File.View] reads the last
// whole cut, and [Reader.Checkout] writes it to a directory:
//
//	f, err := cutfile.Open(path)
//	err = f.View(func(r *cutfile.Reader) error { return r.Checkout(ctx, dir) })
//
// It neither finds changes nor knows of Raft. ../DESIGN.md has the formats. This package is unsupported.
//
// This package is unsupported: any release may change, move or delete it.
package cutfile
