package catalog

import (
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/onelease/onelease/internal/userfile"
)

// CheckProgram returns an error unless path is a regular, executable file that other users cannot
// write to. It follows symbolic links, and checks their target.
func CheckProgram(path string) error {
	info, err := os.Stat(path)
	switch {
	case err != nil:
		return err
	case !info.Mode().IsRegular():
		return fmt.Errorf("%s is not a file: %w", path, ErrUnsafe)
	case info.Mode()&0o111 == 0:
		return fmt.Errorf("%s cannot be executed: if it is a plugin, run: chmod 0755 %s: %w", path, userfile.Quote(path), ErrUnsafe)
	}
	return checkWriters(path, info, os.Geteuid())
}

// checkDir checks the directory itself. It must not be a symbolic link, which could be redirected.
func checkDir(dir string, user int) error {
	info, err := os.Lstat(dir)
	switch {
	case err != nil:
		return err
	case info.Mode()&fs.ModeSymlink != 0:
		return fmt.Errorf("%s is a symbolic link: name the directory itself: %w", dir, ErrUnsafe)
	case !info.IsDir():
		return fmt.Errorf("%s is not a directory: %w", dir, ErrUnsafe)
	}
	return checkWriters(dir, info, user)
}

// checkFile checks a file in the directory.
func checkFile(path string, user int) error {
	info, err := os.Lstat(path)
	switch {
	case err != nil:
		return err
	case !info.Mode().IsRegular():
		return fmt.Errorf("%s is not a file: %w", path, ErrUnsafe)
	}
	return checkWriters(path, info, user)
}

// checkWriters returns an error if anyone but user and root may write to a file.
func checkWriters(path string, info fs.FileInfo, user int) error {
	mode := info.Mode().Perm()
	uid, gid, hasOwner := owner(info)
	groupWrites := mode&0o020 != 0
	// With an access list, the group's bits also stand for the users that it names.
	othersInGroupWrite := groupWrites && (!hasOwner || !isPrivateGroup(gid, uid) || userfile.HasACL(path))
	if othersInGroupWrite || mode&0o002 != 0 {
		return fmt.Errorf("%s can be written to by others (mode %04o): check that nobody has changed it, then run: chmod go-w %s; "+
			"to keep the next build private too, run: umask 022: %w", path, mode, userfile.Quote(path), ErrUnsafe)
	}
	if hasOwner && uid != 0 && uid != user {
		return fmt.Errorf("%s belongs to user %d: it must belong to user %d or root: %w", path, uid, user, ErrUnsafe)
	}
	return nil
}

// accountsDir holds the files passwd and group.
var accountsDir = "/etc"

// isPrivateGroup reports whether a group is the user's own, has the user's name, and has no other member. Many
// systems give such users the umask 002. A group from a directory service never counts: its members are unknown.
func isPrivateGroup(gid, uid int) bool {
	group := strconv.Itoa(gid)
	users := accountsWith("passwd", 3, group) // name:password:UID:GID:...
	if len(users) != 1 || users[0][2] != strconv.Itoa(uid) {
		return false
	}
	name := users[0][0]
	groups := accountsWith("group", 2, group) // name:password:GID:members
	return len(groups) == 1 && groups[0][0] == name && slices.Contains([]string{"", name}, groups[0][3])
}

// accountsWith returns the fields of each line of a file in accountsDir that has a value in a column.
func accountsWith(file string, column int, value string) (lines [][]string) {
	text, _ := os.ReadFile(accountsDir + "/" + file) // without it, no group is private
	for line := range strings.Lines(string(text)) {
		fields := strings.Split(strings.TrimSpace(line), ":")
		if len(fields) >= 4 && fields[column] == value {
			lines = append(lines, fields)
		}
	}
	return lines
}
