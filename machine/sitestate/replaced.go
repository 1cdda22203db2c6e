package sitestate

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/userfile"
)

// replacedFile, in the directory of a site that was taken over, names its successor's directory. Dates
// cannot distinguish the two, because a replaced site still signs LeaseSets for its remaining visitors.
const replacedFile = "replaced-by"

// MarkReplaced records that the site in dir has been taken over by the site in successor.
func MarkReplaced(dir, successor string) error {
	successor, err := filepath.Abs(successor)
	if err != nil {
		return err
	}
	if err := unmarkReplaced(successor); err != nil {
		return err
	}

	path := filepath.Join(dir, replacedFile)
	content := successor + "\n"
	if old, _ := os.ReadFile(path); string(old) == content || !userfile.Exists(dir) {
		return nil
	}
	return atomicfile.Replace(path, []byte(content), 0o644) // the two sites may have different users
}

func unmarkReplaced(dir string) error {
	return atomicfile.RemoveIfExists(filepath.Join(dir, replacedFile))
}

// Latest returns the state of the last site that has taken s over, or else s. It refuses a private site
// whose successor is gone, since clients may have been revoked there.
func (s Stored) Latest(hash i2p.Hash) (Stored, error) {
	visited := map[string]bool{"": true}
	for !visited[s.Dir] {
		visited[s.Dir] = true
		path := filepath.Join(s.Dir, replacedFile)
		content, err := os.ReadFile(path)
		if errors.Is(err, fs.ErrNotExist) {
			break
		}
		if err != nil {
			return s, err
		}

		dir := strings.TrimSuffix(string(content), "\n")
		successor, err := Find(ProcessDir(dir), hash)
		switch {
		case err != nil:
			return s, fmt.Errorf("%w; or delete %s to use the clients and blocks from before the takeover", err, path)
		case successor.Dir != "":
			successor.LastPublished = max(successor.LastPublished, s.LastPublished)
			s = successor
		case s.Private():
			return s, userfile.Mistake(fmt.Errorf("the site was taken over by %s, which is gone: delete %s to admit the clients from before that, even if they were revoked since", dir, path))
		}
	}
	return s, nil
}
