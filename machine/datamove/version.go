package datamove

import (
	"fmt"
	"path"
	"path/filepath"
	"strings"

	"github.com/onelease/onelease/internal/dircopy"
	"github.com/onelease/onelease/internal/dirsync"
)

// version is that of the frames. This file lets a move work with release 0.13, which has version 0.
const version = 1

// describeFor returns a part of the receiver's description as a sender can understand it, or nil.
func describeFor(peerVersion int, c *dirsync.Change) *dirsync.Change {
	switch {
	case peerVersion > 0:
	case c.Op == dirsync.SetAttributes:
		return nil
	case c.Op == dirsync.HasSums && c.Size > 0: // it would overlook the gap, so it must send the file again
		return &dirsync.Change{Op: dirsync.HasOther, Path: c.Path}
	}
	return c
}

// checkStorable fails for a change in dir that the receiver would reject, or would later drop.
func checkStorable(peerVersion int, dir string, c *dirsync.Change) error {
	var what string
	switch {
	case peerVersion > 0:
		return nil
	case c.Op == dirsync.Link:
		what = "the hard link"
	case c.Op == dirsync.MakePipe:
		what = "the named pipe"
	case c.Op == dirsync.SetAttributes:
		what = "the extended attributes of"
	case c.Path == "lost+found", strings.HasPrefix(path.Base(c.Path), dircopy.Reserved):
		what = "the name"
	default:
		return nil
	}
	return fmt.Errorf("the receiving machine runs Onelease 0.13, which cannot take %s %q: upgrade that machine first", what, filepath.Join(dir, c.Path))
}
