package plugindata

import (
	"encoding/json"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/onelease/onelease/internal/atomicfile"
)

// BackupTimesPath returns the file in a site's directory that has its BackupTimes, as JSON.
func BackupTimesPath(dir string) string { return filepath.Join(dir, "last-backup") }

// BackupTimes says when the last complete backups of a site's data began.
type BackupTimes struct {
	// Site is the time up to which the data of all services is saved, by this machine or another. It is zero if there is none.
	Site time.Time `json:"site,omitzero"`
	// Services has the times of the backups that this machine has made of single services.
	Services map[string]time.Time `json:"services,omitempty"`
}

// ReadBackupTimes returns those in a site's directory. A missing or damaged file has none.
func ReadBackupTimes(dir string) (times BackupTimes) {
	text, err := os.ReadFile(BackupTimesPath(dir))
	if dir == "" || err != nil || json.Unmarshal(text, &times) != nil {
		return BackupTimes{}
	}
	return times
}

// Write replaces the times in a site's directory.
func (t BackupTimes) Write(dir string) error {
	text, err := json.Marshal(t)
	if err != nil {
		return err
	}
	return atomicfile.Replace(BackupTimesPath(dir), text, 0o600)
}

// LastWrite returns when a file at or below the paths was last changed, or zero if there is none. It ignores directories,
// whose times a copy changes, and whatever it cannot read.
func LastWrite(paths ...string) (last time.Time) {
	for _, path := range paths {
		resolved, err := filepath.EvalSymlinks(path)
		if err != nil {
			continue
		}

		_ = filepath.WalkDir(resolved, func(_ string, entry fs.DirEntry, err error) error {
			if err != nil || !entry.Type().IsRegular() {
				return nil
			}
			if info, err := entry.Info(); err == nil && info.ModTime().After(last) {
				last = info.ModTime()
			}
			return nil
		})
	}
	return last
}

// LastWrite returns the time of the data that the Return puts in place, as the function LastWrite does.
func (r *Return) LastWrite() time.Time { return LastWrite(r.dir.path(r.name)) }
