package plugindata

import (
	"encoding/json"
	"math/rand/v2"
	"os"
	"strings"
	"time"

	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/dircopy"
	"github.com/onelease/onelease/internal/userfile"
)

// recordName is the file that has the Record, as JSON.
const recordName = "copy-record"

// A Record says what a service's files are to its cluster. It lies beside the state directory, so a lost folder or a
// return to a snapshot takes it along.
type Record struct {
	// Copy identifies the files. They are the live copy if the cluster has recorded the same number. 0 is none.
	Copy uint64 `json:"copy,omitempty"`
	// HadNamedData means that the live copy has had data at a named path, which the service can still write.
	HadNamedData bool `json:"had_named_data,omitempty"`
	// CarriedTo is the machine that has received all of them, if they have not changed since.
	CarriedTo string `json:"carried_to,omitempty"`

	// GivenUp is when the site ceased to use them, or zero. IsUnmerged means that they may have writes which it lacks.
	GivenUp    time.Time `json:"given_up,omitzero"`
	IsUnmerged bool      `json:"unmerged,omitempty"`

	// FirstFile has tied the site to one machine unexpectedly, and is in no backup yet. It is relative to the service's
	// directory if it lies there, so that it stays true on another machine.
	FirstFile string `json:"first_file,omitempty"`
}

// NewCopyID returns a value for Record.Copy.
func NewCopyID() uint64 { return rand.Uint64() | 1 }

// Record returns the stored Record. A missing or damaged one identifies no copy.
func (d *Store) Record() (r Record) {
	if d.dir == "" {
		return r
	}

	text, err := os.ReadFile(d.path(recordName))
	if err != nil || json.Unmarshal(text, &r) != nil {
		return Record{}
	}
	return r
}

// UpdateRecord changes the Record, and stores it if it differs.
func (d *Store) UpdateRecord(change func(*Record)) error {
	d.recordMu.Lock()
	defer d.recordMu.Unlock()

	old := d.Record()
	next := old
	change(&next)
	switch {
	case d.dir == "", next == old:
		return nil
	case next == Record{}:
		return atomicfile.RemoveIfExists(d.path(recordName))
	}

	text, err := json.Marshal(next)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(d.dir, 0o700); err != nil {
		return err
	}
	return atomicfile.Replace(d.path(recordName), text, 0o600)
}

// SetRecord replaces the Record.
func (d *Store) SetRecord(r Record) error {
	return d.UpdateRecord(func(stored *Record) { *stored = r })
}

// SetFirstFile sets Record.FirstFile to an absolute path.
func (d *Store) SetFirstFile(path string) error {
	return d.UpdateRecord(func(r *Record) { r.FirstFile = strings.TrimPrefix(path, d.dir+"/") })
}

// FirstFile returns the absolute path of Record.FirstFile. If the plugin has replaced that file, it returns another one
// of the state directory, or "".
func (d *Store) FirstFile() string {
	switch name := d.Record().FirstFile; {
	case name == "":
		return ""
	case userfile.Exists(d.placeOf(name)):
		return d.placeOf(name)
	}
	return findFile(d.Data(), map[string]bool{})
}

// AllowDeletion lets the operator delete files that the site no longer uses, without their being missed as vanished.
// Those on a volume are still missed if that is not mounted.
func (d *Store) AllowDeletion() error {
	if len(d.expected()) == 0 || containsFile(d.Data()) == d.isOnVolume() {
		return nil
	}
	return d.ForgetData()
}

// isOnVolume reports whether the state directory is on another file system, through a link or a mount.
func (d *Store) isOnVolume() bool {
	dir, dirErr := os.Stat(d.dir)
	data, dataErr := os.Stat(d.Data())
	return dirErr == nil && dataErr == nil && !dircopy.SameDisk(dir, data)
}
