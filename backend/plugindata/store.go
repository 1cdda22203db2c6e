package plugindata

import (
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/internal/family"
	"github.com/onelease/onelease/internal/userfile"
)

// LinkedName is the name of a linked program's service.
const LinkedName = "program"

const versionsName = "versions"

// A Store owns the directory of one service, and has all that this process knows of it. It is safe for concurrent use.
// The zero Store has no directory, and never has data.
type Store struct {
	dir string // absolute

	servers   atomic.Int32             // see BeginServing
	returning atomic.Pointer[Return]   // nil unless a restore is in progress
	backups   sync.Map                 // has each *Backup that takes room as a key
	parts     atomic.Pointer[[]string] // see Inventory.noteParts
	stops     stopState
	recordMu  sync.Mutex // held while the Record changes

	mu       sync.Mutex
	users    []*user
	claimant any // see Claim

	// See keeper.go.
	keeper    Keeper
	writers   []family.Family
	frozenAt  time.Time // zero unless they are frozen
	frozenFor time.Duration
}

// stores maps each directory to its Store. It belongs to the process, since a site that was removed may still drain
// while another site, or a program's own plugin.Supervisor, opens the same directory.
var stores sync.Map

// Open returns the one Store of a directory, which need not exist. For "" it returns a zero Store.
func Open(dir string) *Store {
	if dir == "" {
		return new(Store)
	}

	dir, _ = filepath.Abs(dir) // without a working directory, a relative one is unusable anyway
	store, isOpen := stores.Load(dir)
	if !isOpen {
		store, _ = stores.LoadOrStore(dir, &Store{dir: dir})
	}
	return store.(*Store)
}

// allStores yields each Store that this process has opened.
func allStores(yield func(*Store) bool) {
	stores.Range(func(_, store any) bool { return yield(store.(*Store)) })
}

// ServicesDir returns the directory that holds those of a site's services.
func ServicesDir(siteDir string) string { return filepath.Join(siteDir, "services") }

// DataPath returns a service's state directory, which is relative if siteDir is.
func DataPath(siteDir, service string) string {
	return filepath.Join(ServicesDir(siteDir), service, dataName)
}

// Of returns the Store of a site's service. It is a zero Store if the site has no directory.
func Of(siteDir, service string) *Store {
	if siteDir == "" {
		return Open("")
	}
	return Open(filepath.Join(ServicesDir(siteDir), service))
}

// AllIn returns the Stores in a site's directory.
func AllIn(siteDir string) (all []*Store) {
	if siteDir == "" {
		return nil
	}

	entries, _ := os.ReadDir(ServicesDir(siteDir)) // only plugins create it
	for _, entry := range entries {
		if !entry.Type().IsRegular() {
			all = append(all, Of(siteDir, entry.Name()))
		}
	}
	return all
}

// InSite returns the state directories in a site's directory that have entries.
func InSite(siteDir string) (paths []string) {
	for _, d := range AllIn(siteDir) {
		if d.hasEntries() {
			paths = append(paths, d.Data())
		}
	}
	return paths
}

// Dir returns the absolute directory, or "".
func (d *Store) Dir() string { return d.dir }

// Name returns the service's name.
func (d *Store) Name() string { return filepath.Base(d.dir) }

// Data returns the state directory, or "".
func (d *Store) Data() string {
	if d.dir == "" {
		return ""
	}
	return d.path(dataName)
}

// Versions returns the directory that has a plugin's confirmed programs.
func (d *Store) Versions() string { return d.path(versionsName) }

// HasRun reports whether a plugin has ever started in d.
func (d *Store) HasRun() bool { return d.has(versionsName) }

// HasServed is like HasRun, but also counts a linked program.
func (d *Store) HasServed() bool { return d.HasRun() || d.has(stopRecordName) }

func (d *Store) path(name string) string { return filepath.Join(d.dir, name) }

func (d *Store) has(name string) bool { return d.dir != "" && userfile.Exists(d.path(name)) }

// BeginServing records that a plugin may use its data at any time, until end is called.
func (d *Store) BeginServing() (end func()) {
	d.servers.Add(1)
	return func() { d.servers.Add(-1) }
}

// Claim makes next the one whose processes use the data, if that has been last, which may be nil. It returns the one
// that has the claim afterwards.
func (d *Store) Claim(last, next any) (claimant any) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.claimant == last || d.claimant == nil {
		d.claimant = next
	}
	return d.claimant
}
