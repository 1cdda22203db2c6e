package catalog

import (
	"fmt"
	"io/fs"
	"os"

	"github.com/onelease/onelease/internal/lib/userfile"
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
	return checkWriters(path, info)
}

// checkDir checks the directory itself. It must not be a symbolic link, which could be redirected.
func checkDir(dir string) error {
	info, err := os.Lstat(dir)
	switch {
	case err != nil:
		return err
	case info.Mode()&fs.ModeSymlink != 0:
		return fmt.Errorf("%s is a symbolic link: name the directory itself: %w", dir, ErrUnsafe)
	case !info.IsDir():
		return fmt.Errorf("%s is not a directory: %w", dir, ErrUnsafe)
	}
	return checkWriters(dir, info)
}

// checkFile checks a file in the directory.
func checkFile(path string) error {
	info, err := os.Lstat(path)
	switch {
	case err != nil:
		return err
	case !info.Mode().IsRegular():
		return fmt.Errorf("%s is not a file: %w", path, ErrUnsafe)
	}
	return checkWriters(path, info)
}

// checkWriters returns an error if anyone but the current user and root may write to a file.
func checkWriters(path string, info fs.FileInfo) error {
	if info.Mode().Perm()&0o022 != 0 {
		return fmt.Errorf("%s can be written to by others (mode %04o): check that nobody has changed it, then run: chmod go-w %s: %w", path, info.Mode().Perm(), userfile.Quote(path), ErrUnsafe)
	}
	if uid, ok := owner(info); ok && uid != 0 && uid != os.Geteuid() {
		return fmt.Errorf("%s belongs to user %d: it must belong to the current user (%d) or root: %w", path, uid, os.Geteuid(), ErrUnsafe)
	}
	return nil
}
