// Package accesslist remembers which sites have had an access list, so that a configuration that was
// written for a new name or place cannot omit it by accident.
//
//	err := accesslist.Check(dir, site)  // before the site is served
//	err = accesslist.Record(dir, site) // once it is
//
// The lists themselves are settings of services, and stay in the configuration. Editing those of a site
// that keeps its name and place needs no confirmation.
//
// This package is unsupported: any release may change, move or delete it.
package accesslist

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/userfile"
)

// fileName is the file of entries in a process's directory.
const fileName = "access-lists.json"

// Settings returns the names of the settings that are access lists.
func Settings() []string { return []string{"allow", "block"} }

// A Site is a site as a configuration describes it.
type Site struct {
	Name string
	// Address is its b32 address, or empty while that is unknown.
	Address string
	// Lists has the number of visitors for each of Settings that any service mentions. An explicit 0
	// confirms the loss of a list. Lists is nil if the services are not known to have such settings.
	Lists map[string]int
}

// An entry records that a site has a list.
type entry struct {
	Site    string `json:"site"`
	Address string `json:"address"`
	Setting string `json:"setting"`
	// Inherited means that the site had the list in another place, and has not been served here.
	Inherited bool `json:"inherited,omitempty"`
}

func (s Site) owns(e entry) bool {
	if s.Address == "" {
		return e.Site == s.Name
	}
	return e.Address == s.Address
}

// Check returns a userfile.ErrMistake if a site that has a new name, or is new in dir, omits a list.
func Check(dir string, s Site) error {
	return check(dir, s, func(e entry) bool { return e.Inherited || e.Site != s.Name })
}

// CheckSuccessor is like Check, for a site that leaves dir.
func CheckSuccessor(dir string, s Site) error {
	return check(dir, s, func(entry) bool { return true })
}

func check(dir string, s Site, hasMoved func(entry) bool) error {
	entries, err := read(dir)
	if err != nil || s.Lists == nil {
		return err
	}

	for _, e := range entries {
		_, mentioned := s.Lists[e.Setting]
		if s.owns(e) && hasMoved(e) && !mentioned {
			return userfile.Mistake(fmt.Errorf("%s has been served as site %s with the access list %q, which this configuration lacks: copy that setting, or give a service the setting %[3]s = [] to do without it",
				e.Address, e.Site, e.Setting))
		}
	}
	return nil
}

// Record stores which lists a site has now. Calls for one directory must not be concurrent.
func Record(dir string, s Site) error {
	entries, err := read(dir)
	if err != nil || s.Lists == nil {
		return err
	}

	var own []entry
	for _, setting := range Settings() {
		if s.Lists[setting] > 0 {
			own = append(own, entry{Site: s.Name, Address: s.Address, Setting: setting})
		}
	}

	stored := slices.DeleteFunc(slices.Clone(entries), func(e entry) bool { return !s.owns(e) })
	if slices.Equal(stored, own) {
		return nil
	}
	return write(dir, append(slices.DeleteFunc(entries, s.owns), own...))
}

// Export returns the records of dir, for Inherit. It returns nil if there are none.
func Export(dir string) ([]byte, error) {
	content, err := os.ReadFile(filepath.Join(dir, fileName))
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
		return nil, nil
	}
	return content, err
}

// Inherit stores the result of Export in a directory that a join or a restore creates.
func Inherit(dir string, exported []byte) error {
	entries, err := decode(exported)
	if err != nil || len(entries) == 0 {
		return err
	}

	for i := range entries {
		entries[i].Inherited = true
	}
	return write(dir, entries)
}

func read(dir string) ([]entry, error) {
	content, err := Export(dir)
	if err != nil {
		return nil, err
	}

	entries, err := decode(content)
	if err != nil {
		return nil, fmt.Errorf("%s: %w: check the sites' access lists, and delete that file", filepath.Join(dir, fileName), err)
	}
	return entries, nil
}

func decode(content []byte) (entries []entry, err error) {
	if len(bytes.TrimSpace(content)) > 0 {
		err = json.Unmarshal(content, &entries)
	}
	return entries, err
}

func write(dir string, entries []entry) error {
	content, err := json.MarshalIndent(entries, "", "\t")
	if err != nil {
		return err
	}
	return atomicfile.Replace(filepath.Join(dir, fileName), append(content, '\n'), 0o600)
}
