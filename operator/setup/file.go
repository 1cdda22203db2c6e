package setup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/statedir"
	"github.com/onelease/onelease/internal/userfile"
)

const (
	maxFileSize = 4 << 20
	i2pdEtcDir  = "/etc/i2pd"
	// backupSuffix follows the name of an old file. i2pd ignores such names in tunnels.d.
	backupSuffix = ".before-onelease"
)

// A change is one modification of the file system.
type change interface {
	// describe returns a heading, and any lines of detail.
	describe() []string
	apply() error
	// revert undoes a successful apply.
	revert() error
}

func readText(path string) (string, error) {
	content, err := userfile.Read(path, maxFileSize, "configuration")
	return string(content), err
}

// An edit replaces the content of an existing file, and keeps its owner, mode and attributes.
type edit struct {
	path     string // without symbolic links, which a rename would replace
	old, new string
	backup   string // set by apply
}

// newEdit refuses a link by which i2pd's user could make root edit another's file. The links of Debian's
// data directory may belong to that user too, and lead to i2pdEtcDir.
func newEdit(path, old, new string) (*edit, error) {
	target, err := filepath.EvalSymlinks(path)
	if err == nil && !strings.HasPrefix(target, i2pdEtcDir+"/") {
		err = statedir.CheckPath(path)
	}
	return &edit{path: target, old: old, new: new}, err
}

func (e *edit) describe() []string {
	return append([]string{"edit " + e.path}, difference(e.old, e.new)...)
}

// apply first links the old file to its backup name, so that revert brings back the very same file,
// even on a full disk.
func (e *edit) apply() error {
	if current, err := readText(e.path); err != nil || current != e.old {
		return errors.Join(fmt.Errorf("%s has changed since the plan was shown: run setup again", e.path), err)
	}
	info, err := os.Stat(e.path)
	if err != nil {
		return err
	}
	e.backup = e.path + backupSuffix
	for n := 2; userfile.Exists(e.backup); n++ {
		e.backup = e.path + backupSuffix + "." + strconv.Itoa(n)
	}
	if err := os.Link(e.path, e.backup); err != nil {
		return err
	}
	err = atomicfile.ReplaceWith(e.path, []byte(e.new), info.Mode().Perm(), func(f *os.File) error { return copyAttributes(f, e.path, info) })
	if err != nil {
		return errors.Join(err, e.revert())
	}
	return nil
}

func (e *edit) backupPath() string { return e.backup }

func (e *edit) revert() error {
	if err := atomicfile.Move(e.backup, e.path); err != nil {
		return err
	}
	return atomicfile.RemoveIfExists(e.backup) // a rename between two links to one file does nothing
}

// A creation adds a file. It never replaces one.
type creation struct {
	path, content string
	mode          fs.FileMode
	owner         owner
	// secret, if set, is shown instead of the content.
	secret string
}

func (c *creation) describe() []string {
	if c.secret != "" {
		return []string{"create " + c.path + ", " + c.secret}
	}
	return append([]string{"create " + c.path}, difference("", c.content)...)
}

func (c *creation) apply() error {
	if userfile.Exists(c.path) {
		return fmt.Errorf("%s has appeared since the plan was shown: run setup again", c.path)
	}
	if err := makeParent(c.path); err != nil {
		return err
	}
	return atomicfile.ReplaceWith(c.path, []byte(c.content), c.mode, func(f *os.File) error { return f.Chown(c.owner.uid, c.owner.gid) })
}

func (c *creation) revert() error { return atomicfile.RemoveIfExists(c.path) }

// A link adds a symbolic link.
type link struct{ path, target string }

func (l link) describe() []string { return []string{"link " + l.path + " to " + l.target} }
func (l link) revert() error      { return atomicfile.RemoveIfExists(l.path) }

func (l link) apply() error {
	if err := makeParent(l.path); err != nil {
		return err
	}
	return os.Symlink(l.target, l.path)
}

// A removal renames a file or link, which is deleted once the whole plan has succeeded.
type removal struct{ path string }

func (r removal) describe() []string { return []string{"remove " + r.path} }
func (r removal) backupPath() string { return r.path + backupSuffix }
func (r removal) apply() error       { return atomicfile.Move(r.path, r.backupPath()) }
func (r removal) revert() error      { return atomicfile.Move(r.backupPath(), r.path) }

// A grant lets the group read files in i2pd's directory. That directory belongs to another user, so
// links out of it are not followed.
type grant struct {
	dir   string
	modes map[string]fs.FileMode // the old modes, by path within dir
}

func (g grant) describe() []string {
	return []string{fmt.Sprintf("let the group read router.info, ntcp2.keys and netDb in %s (files and directories: %d)", g.dir, len(g.modes))}
}

func (g grant) apply() error {
	if err := g.chmod(groupAccess); err != nil {
		return errors.Join(err, g.revert())
	}
	return nil
}

func (g grant) revert() error { return g.chmod(func(fs.FileMode) fs.FileMode { return 0 }) }

func (g grant) chmod(extra func(fs.FileMode) fs.FileMode) error {
	root, err := os.OpenRoot(g.dir)
	if err != nil {
		return err
	}
	defer root.Close()
	for name, mode := range g.modes {
		if err := root.Chmod(name, mode|extra(mode)); err != nil && !errors.Is(err, fs.ErrNotExist) { // i2pd deletes old RouterInfos
			return err
		}
	}
	return nil
}

// groupAccess returns the bits with which the group can read a file or directory.
func groupAccess(mode fs.FileMode) fs.FileMode {
	if mode.IsDir() {
		return 0o050
	}
	return 0o040
}

// makeParent creates a missing directory for path, readable for all whatever the umask is.
func makeParent(path string) error {
	dir := filepath.Dir(path)
	if userfile.Exists(dir) {
		return nil
	}
	if err := os.Mkdir(dir, 0o755); err != nil {
		return err
	}
	return os.Chmod(dir, 0o755)
}

// difference returns the lines that only old has, after "- ", and those that only new has, after "+ ".
// The edits of setup never move a line, so the order needs no comparison.
func difference(old, new string) []string {
	return append(linesOnlyIn(old, new, "- "), linesOnlyIn(new, old, "+ ")...)
}

func linesOnlyIn(text, other, prefix string) (lines []string) {
	counts := map[string]int{}
	for line := range strings.Lines(other) {
		counts[line]++
	}
	for line := range strings.Lines(text) {
		counts[line]--
		if counts[line] < 0 {
			lines = append(lines, prefix+strings.TrimRight(line, "\r\n"))
		}
	}
	return lines
}

// A tunnelsEdit is an edit that is described by its sections, because options can hold passwords.
type tunnelsEdit struct {
	*edit
	summary string
}

func (e tunnelsEdit) describe() []string { return []string{"edit " + e.path, e.summary} }
