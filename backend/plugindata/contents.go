package plugindata

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/onelease/onelease/internal/dircopy"
	"github.com/onelease/onelease/internal/plaintext"
)

// Contents lists a service's data. Each command carries an entry, or is refused and names it:
//
//	                release   backup    move
//	Tree            carried   carried   carried
//	Folders         carried   carried   refused
//	Links, Named    carried   gap       refused
//	Unreadable      refused   gap       refused
type Contents struct {
	// Tree describes the state directory.
	Tree dircopy.Tree
	// Folders are the service's own folders elsewhere, to which the data links. FolderTrees describes them.
	Folders     []dircopy.LinkedFolder
	FolderTrees []dircopy.Tree
	// Links are the further links through which the service can write elsewhere, or could if their targets existed.
	Links []Link
	// Named is the result of Inventory.Named.
	Named []string
	// Unreadable are entries that no copy can carry.
	Unreadable []string
	// HasAbsoluteLinks means that the state directory links to its own entries by its path.
	HasAbsoluteLinks bool

	data string // the state directory, without links
}

// A Link is a symbolic link in the data.
type Link struct {
	Path string
	// Target has no links, unless its directory is missing.
	Target    string
	IsSavable bool // the target exists, or the service could create it
}

// Contents reads the data's directories.
func (inv Inventory) Contents() *Contents {
	c := &Contents{Named: inv.Named()}
	c.data, _ = filepath.EvalSymlinks(inv.store.Data()) // a missing one is empty
	c.Tree = dircopy.Scan(c.data)
	c.Unreadable = c.Tree.Unreadable

	links := c.Tree.Links
	foreign := inv.store.foreignPaths(inv.hidden())
	c.Folders = linkedFolders(c.data, links, foreign)
	for _, folder := range c.Folders {
		tree := dircopy.Scan(folder.Path)
		c.FolderTrees = append(c.FolderTrees, tree)
		c.Unreadable = slices.Concat(c.Unreadable, tree.Unreadable)
		links = slices.Concat(links, tree.Links)
	}

	for _, path := range links {
		link := Link{Path: path, Target: targetOf(path)}
		switch {
		case c.contains(link.Target):
			text, _ := os.Readlink(path) // targetOf has read it
			c.HasAbsoluteLinks = c.HasAbsoluteLinks || filepath.IsAbs(text)
		case !inv.scope.IsUnconfined && slices.ContainsFunc(foreign, overlapping(link.Target)):
		case inv.savableAmong([]string{link.Target})[link.Target] != "", inv.store.heldData(c.partAt(path)) != "":
			link.IsSavable = true
			c.Links = append(c.Links, link)
		case isMissing(link.Target): // its volume may not be mounted
			c.Links = append(c.Links, link)
		}
	}

	inv.noteParts(c)
	return c
}

// contains reports whether a path without links lies in the state directory, or in one of the Folders.
func (c *Contents) contains(path string) bool {
	isInFolder := func(f dircopy.LinkedFolder) bool { return dircopy.IsWithin(path, f.Path) }
	return dircopy.IsWithin(path, c.data) || slices.ContainsFunc(c.Folders, isInFolder)
}

// targetOf returns the absolute path to which a link leads, with as few links as possible.
func targetOf(link string) string {
	if target, err := filepath.EvalSymlinks(link); err == nil {
		return target
	}

	target, _ := os.Readlink(link) // a link that has vanished then leads to its own directory
	if !filepath.IsAbs(target) {
		target = filepath.Join(filepath.Dir(link), target)
	}
	if dir, err := filepath.EvalSymlinks(filepath.Dir(target)); err == nil {
		return filepath.Join(dir, filepath.Base(target))
	}
	return filepath.Clean(target)
}

func isMissing(path string) bool {
	_, err := os.Stat(path)
	return errors.Is(err, os.ErrNotExist)
}

// checkReadable returns an error that names the Unreadable entries.
func (c *Contents) checkReadable() (err error) {
	for _, path := range c.Unreadable {
		err = errors.Join(err, dircopy.UnreadableError(path))
	}
	return err
}

// ErrOutside matches the refusal to move data that lies outside the state directory.
var ErrOutside = errors.New("data outside the state directory is never carried")

// CheckPortable returns why a move would not carry all of the data, or nil.
func (c *Contents) CheckPortable() error {
	outside := slices.Clone(c.Named)
	for _, folder := range c.Folders {
		outside = append(outside, folder.Path+" (linked from "+folder.Link+")")
	}
	for _, link := range c.Links {
		outside = append(outside, link.Target+" (linked from "+link.Path+")")
	}

	if len(outside) == 0 {
		return c.checkReadable()
	}
	outside = outside[:min(len(outside), maxRemarks)]
	return fmt.Errorf("%w, as in %s", ErrOutside, plaintext.Line(strings.Join(outside, " and ")))
}

// NamedGap describes a result of Inventory.Named as a gap in a backup.
func NamedGap(path string) string {
	return plaintext.Line(fmt.Sprintf("the plugin's settings name %q, which no backup has: keep it in the state directory; "+
		"if the plugin only reads it, run chmod a-w on it", path))
}
