package plugindata

import (
	"maps"
	"path/filepath"
	"slices"

	"github.com/onelease/onelease/internal/confine"
	"github.com/onelease/onelease/internal/dircopy"
	"github.com/onelease/onelease/internal/userfile"
)

// A Scope has the facts about a service that its directory does not show.
type Scope struct {
	// Named are the paths in its configured settings and variables. Those of its confirmed version count too.
	Named []string
	// Hidden, if set, returns Onelease's own files and directories.
	Hidden func() []string
	// IsUnconfined means that the service can also write in directories that have hidden paths.
	IsUnconfined bool
}

// An Inventory says what a service's data is: its state directory, and each file that it can write through a link there,
// or by a name in its settings. Each method looks at the disk again. Only Contents reads the whole directory.
type Inventory struct {
	store *Store
	scope Scope
}

// Inventory returns the Inventory of d's service.
func (d *Store) Inventory(scope Scope) Inventory { return Inventory{d, scope} }

// HasData reports whether the service has data anywhere, or has had some that is missing.
func (inv Inventory) HasData() bool { return inv.HasState() || len(inv.Named()) > 0 }

// MayHaveData reports whether the service has data, or a named path at which it may create some at any time.
func (inv Inventory) MayHaveData() bool { return inv.HasData() || len(inv.savable()) > 0 }

// NeedsCopy is like MayHaveData for the configured version, which cannot change the paths that only the confirmed one names.
func (inv Inventory) NeedsCopy() bool {
	return inv.HasState() || len(inv.savableAmong(inv.scope.Named)) > 0
}

// HasState is like HasData, for the state directory. That counts once a running process has asked for it, or the service
// has put anything there. The empty folders that await its first start are no data.
func (inv Inventory) HasState() bool {
	d := inv.store
	switch {
	case d.IsAskedFor(), slices.Contains(d.expected(), dataName), d.IsReturning():
		return true
	case !d.hasEntries():
		return false
	}
	return d.HasServed() || d.has(undoName) || d.has(nextName) || containsFile(d.Data())
}

// Named returns the named paths outside the state directory that have data, or have had some that is missing.
func (inv Inventory) Named() (names []string) {
	savable := inv.savable()
	for _, name := range inv.names() {
		hasContent := savable[name] != "" && findContent(savable[name]) != ""
		if hasContent || inv.store.checkExpected(name) != nil {
			names = append(names, name)
		}
	}
	return names
}

// FirstFile returns one file of the data, or "".
func (inv Inventory) FirstFile() string {
	if file := findFile(inv.store.Data(), map[string]bool{}); file != "" {
		return file
	}
	for _, path := range inv.Savable() {
		if file := findContent(path); file != "" {
			return file
		}
	}
	return ""
}

// Savable returns the named paths outside the state directory at which the service has data, or may yet create some. They
// have no links.
func (inv Inventory) Savable() []string {
	return slices.Compact(slices.Sorted(maps.Values(inv.savable())))
}

// Places returns where a machine that lacks the data must get it: the state directory, and then the named paths.
func (inv Inventory) Places() []string {
	places := []string{inv.store.Data()}
	savable := inv.savable()
	for _, name := range inv.names() {
		isMissing := !userfile.Exists(name) && confine.IsProvided(inv.hidden(), name)
		if savable[name] != "" || isMissing {
			places = append(places, name)
		}
	}
	return places
}

// MaySave reports whether a plugin may have data in its memory, which it saves only at its stop. That is so until a stop
// has left its state directory empty.
func (inv Inventory) MaySave() bool { return inv.store.dir != "" && !inv.store.has(stoppedEmptyName) }

// Check returns an ErrVanished if the state directory or a configured path has lost all of its files since the service
// last ran.
func (inv Inventory) Check() error {
	if err := inv.store.CheckData(); err != nil {
		return err
	}
	return inv.CheckNamed()
}

// CheckNamed is like Check, for the configured paths alone.
func (inv Inventory) CheckNamed() error { return inv.store.checkExpected(inv.scope.Named...) }

// names returns the configured and the confirmed named paths.
func (inv Inventory) names() []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(inv.scope.Named, inv.store.NamedPaths()))))
}

// hidden returns all that is Onelease's own.
func (inv Inventory) hidden() []string {
	hidden := slices.AppendSeq([]string{inv.store.dir}, maps.Keys(userfile.ProtectedPaths()))
	if inv.scope.Hidden != nil {
		hidden = append(hidden, inv.scope.Hidden()...)
	}
	return hidden
}

// savable maps the names of Savable to its paths.
func (inv Inventory) savable() map[string]string { return inv.savableAmong(inv.names()) }

// savableAmong is like savable, for any absolute paths.
func (inv Inventory) savableAmong(names []string) map[string]string {
	if len(names) == 0 {
		return nil
	}

	hidden := inv.hidden()
	unusable := hidden
	if inv.scope.IsUnconfined {
		unusable = []string{inv.store.dir}
	}
	data, _ := filepath.EvalSymlinks(inv.store.Data()) // a missing one contains nothing

	paths := confine.SavablePaths(unusable, names)
	for _, name := range names {
		if path := inv.store.heldData(name); path != "" {
			paths[name] = path
		}
	}
	maps.DeleteFunc(paths, func(_, path string) bool {
		isHidden := slices.ContainsFunc(hidden, func(secret string) bool { return userfile.Same(secret, path) })
		return isHidden || dircopy.IsWithin(path, data)
	})
	return paths
}
