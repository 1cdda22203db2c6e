package deploy

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/onelease/onelease/backend/plugin/catalog"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/machine/upprocess"
)

// refuseCatalog refuses a file that names a catalog's plugin. It reads the file as written, so that the replacement
// fits a machine's own file too, and leaves all other errors to the packer.
func (m Machine) refuseCatalog(path string) error {
	var d upprocess.Definition
	text, _ := readText(path, "definition")
	if tomlconf.Decode([]byte(text), &d) != nil {
		return nil
	}
	stamp, _, _ := cutStamp(text)

	var notes []string
	refusal := d.RefuseCatalog(func(name string) (catalog.Entry, error) {
		entry, isInForce, err := m.findStored(name, stamp)
		switch {
		case slices.Contains(d.Local, name):
			notes = append(notes, localNote(name, entry))
		case isInForce && err == nil:
			notes = append(notes, fmt.Sprintf("The files of plugin %q are those of %v. To release another version, change the path.", name, m.Record.Confirmed))
		}
		return entry, err
	})
	if len(notes) == 0 {
		return refusal
	}
	return fmt.Errorf("%w\n%s", refusal, strings.Join(slices.Compact(notes), "\n"))
}

// localNote explains how a plugin stays each machine's own. A settings file that local lacks would be copied to all.
func localNote(name string, entry catalog.Entry) string {
	paths := "that path"
	if entry.Settings != "" {
		paths = "both that path and the settings-file"
	}
	return fmt.Sprintf("In the key local, replace %q with %s, and put each machine's own files at these paths.", name, paths)
}

// findStored returns a plugin of this machine's catalog. It returns that of the revision in force instead if the
// catalog lacks it, or a printed definition has it from another machine.
func (m Machine) findStored(name string, printed *stamp) (entry catalog.Entry, isInForce bool, err error) {
	entry, err = serviceset.InCatalog(m.Plugins)(name)
	isMissing := m.Plugins == "" || errors.Is(err, fs.ErrNotExist) || errors.Is(err, catalog.ErrNotFound)
	isFromElsewhere := printed != nil && !m.isHere(printed.origins[name], "")

	dir, isDeployed := m.Catalogs[name]
	if !isDeployed || !(isMissing || isFromElsewhere) {
		return entry, false, err
	}
	entry, err = catalog.Inspect(dir, name)
	return entry, true, err
}
