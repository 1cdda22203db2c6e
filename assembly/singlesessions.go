package assembly

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"

	"github.com/onelease/onelease/backend/ownership"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/internal/ramfile"
	"github.com/onelease/onelease/internal/userfile"
)

// A site without a cluster keeps its sessions in memory, and only their key in its directory. Each start
// replaces that key, so a snapshot of the disk leads to no session that has been resumed before.

// keptKeyDir returns the directory of that key. Spec.Dir itself may have the key of a router or of a
// cluster's backend.
func (s *Spec) keptKeyDir() string { return filepath.Join(s.Dir, "owner") }

// openKeptFile takes over the previous process's records, unless they belong to another Destination.
func (s *Spec) openKeptFile() (*ramfile.File, ramfile.Previous, error) {
	if err := os.MkdirAll(s.keptKeyDir(), 0o700); err != nil {
		return nil, ramfile.Previous{}, err
	}
	return ramfile.Open(s.keptKeyDir(), keptFormat+" "+s.Keys.Destination.Base32())
}

// resumeOwn resumes the sessions of a site that has a directory, and no cluster.
func (o *oneleasePath) resumeOwn() error {
	site := o.site
	var config ratchet.Config
	file, previous, err := site.spec.openKeptFile()
	if err == nil {
		kept := resumeKept(file, previous.Records, 0)
		o.closers = append(o.closers, kept)
		config.Store = kept
		config.Owner = kept.owner
	} else {
		site.log.Warn("cannot keep sessions in memory; a restart will interrupt visitors", "err", err)
	}
	if previous.Err != nil {
		site.log.Info("starting without the previous process's sessions", "reason", previous.Err)
	}

	lostFiles := site.hadSessionFiles && len(previous.Records) == 0
	lost := err != nil || previous.Err != nil || lostFiles
	if lost && !o.mayHaveOldTunnels() {
		// Visitors must look the site up again anyway. With another key they then start a session, instead
		// of waiting for the lost one to time out.
		if err := site.beginEpoch("sessions and tunnels were lost"); err != nil {
			return err
		}
	}
	return o.resumeWith(config)
}

// mayHaveOldTunnels reports whether leases from before this process may lead to any of its routers.
func (o *oneleasePath) mayHaveOldTunnels() bool {
	for _, r := range o.routers {
		if mayHaveOldTunnels(r.Embedded) {
			return true
		}
	}
	return false
}

// withSingleSessions returns the sessions that a new owner resumes. If no earlier owner has left
// any, these are the sessions that the site had before it became a cluster.
func (o *oneleasePath) withSingleSessions(owned ownership.Ownership) map[uint64][]byte {
	spec := &o.site.spec
	wasSingle := spec.Dir != "" && userfile.Exists(filepath.Join(spec.keptKeyDir(), ramfile.KeyName))
	if !wasSingle || len(owned.Sessions) > 0 {
		return owned.Sessions
	}

	sessions, err := spec.convertKept(owned)
	if err != nil {
		o.site.log.Info("starting without the previous process's sessions", "reason", err)
	}
	return sessions
}

// convertKept removes a single site's sessions from memory, and returns them for a cluster's owner.
func (s *Spec) convertKept(owned ownership.Ownership) (map[uint64][]byte, error) {
	file, previous, err := s.openKeptFile()
	if err != nil {
		return nil, err
	}
	kept := resumeKept(file, previous.Records, 0)
	_ = file.Replace() // removes the file, and cannot fail

	if err := os.Remove(filepath.Join(s.keptKeyDir(), ramfile.KeyName)); err != nil {
		return nil, err
	}
	_ = os.Remove(s.keptKeyDir()) // an application may have files there
	if previous.Err != nil {
		return nil, previous.Err
	}

	successor := ratchet.Config{
		Key:         owned.Key,
		Store:       kept,
		Owner:       kept.owner,
		MaxSessions: s.Visitors.MaxSessions,
	}
	return ratchet.Convert(successor, owned.Number)
}

// SessionsName is the directory in Spec.Dir in which releases up to 0.13 stored a single site's sessions.
const SessionsName = "sessions"

var sessionFile = regexp.MustCompile(`^(sessions|used\.\d+)\.\d+$`)

// removeSessionFiles is a step of the start. The files are never read, so a failure does not stop the site.
func (s *Site) removeSessionFiles() error {
	if s.spec.Dir == "" {
		return nil
	}
	found, err := RemoveSessionFiles(s.spec.Dir)
	if err != nil {
		s.log.Warn("cannot remove an obsolete file", "path", s.spec.Dir, "err", err)
	}
	s.hadSessionFiles = found
	return nil
}

// RemoveSessionFiles removes an earlier release's sessions from a site's directory, and reports whether it had any. It leaves
// the files of an application that has a directory of the same name.
func RemoveSessionFiles(siteDir string) (found bool, err error) {
	dir := filepath.Join(siteDir, SessionsName)
	entries, _ := os.ReadDir(dir) // it usually does not exist
	for _, entry := range entries {
		if sessionFile.MatchString(entry.Name()) {
			found = true
			err = errors.Join(err, os.Remove(filepath.Join(dir, entry.Name())))
		}
	}
	if found {
		_ = os.Remove(dir) // fails unless it is empty
	}
	return found, err
}
