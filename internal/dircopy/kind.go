package dircopy

import (
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"strings"
)

// A Kind says what an entry of a tree is to a copy, a revert, an archive, a scan and a move. They all ask KindOf.
type Kind int

const (
	// Data is carried: a directory, a file, a symbolic link or a named pipe.
	Data Kind = iota
	// NoData is a socket or a device.
	NoData
	// Foreign belongs to the file system or to Onelease. It is neither carried nor replaced.
	Foreign
	// Unreadable may hold data, but cannot be carried. An operation that meets one must name it.
	Unreadable
)

// KindOf classifies an entry, given its Lstat. isTop means that it lies directly in the tree's own directory.
func KindOf(path string, info fs.FileInfo, isTop bool) Kind {
	switch {
	case isReserved(info.Name(), isTop):
		return Foreign
	case info.Mode()&(fs.ModeSocket|fs.ModeDevice|fs.ModeIrregular) != 0:
		return NoData
	case !isDenied(path, info):
		return Data
	case info.Name() == "lost+found" && info.IsDir() && !IsOwn(info): // mkfs puts one at the top of each volume
		return Foreign
	}
	return Unreadable
}

// isDenied reports whether this user may not read a file, or may not list and enter a directory.
func isDenied(path string, info fs.FileInfo) bool {
	var needed fs.FileMode
	switch info.Mode().Type() {
	case 0:
		needed = 0o400
	case fs.ModeDir:
		needed = 0o500
	default:
		return false
	}

	if IsOwn(info) && info.Mode()&needed == needed {
		return false
	}
	return errors.Is(access(path, needed), fs.ErrPermission)
}

// ErrUnreadable means that an entry is Unreadable.
var ErrUnreadable = errors.New("the user of Onelease may not read it: give it to that user, make it readable, or remove it")

// UnreadableError returns the ErrUnreadable of a path.
func UnreadableError(path string) error { return fmt.Errorf("cannot copy %q: %w", path, ErrUnreadable) }

// Reserved begins the names that Onelease creates in a tree. Other names with this beginning are ordinary data.
const Reserved = ".onelease-"

var (
	// partName matches the parts that package plugindata adds at the top of a copy.
	partName = regexp.MustCompile(`^(linked|named)-[0-9]+(\.origin)?$`)
	// displacedName matches the directories that Revert creates, at any depth.
	displacedName = regexp.MustCompile(`^displaced-[0-9]+$`)
)

func isReserved(name string, isTop bool) bool {
	rest, hasPrefix := strings.CutPrefix(name, Reserved)
	if !hasPrefix {
		return false
	}
	return displacedName.MatchString(rest) || (isTop && partName.MatchString(rest))
}

// SetMode gives an entry a mode by calling chmod. It omits the bits setuid and setgid if they are refused, as under
// systemd's RestrictSUIDSGID. Entries must be created without those bits, since that also applies to mkdir and open.
func SetMode(chmod func(name string, mode fs.FileMode) error, name string, mode fs.FileMode) error {
	const setID = fs.ModeSetuid | fs.ModeSetgid
	err := chmod(name, mode)
	if errors.Is(err, fs.ErrPermission) && mode&setID != 0 {
		return chmod(name, mode&^setID)
	}
	return err
}
