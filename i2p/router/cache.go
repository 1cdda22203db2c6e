package router

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
)

// The netDB and the profiles in Config.Dir are caches: the router works without them.

// loadCache reads the saved RouterInfos, up to the first damaged part of the file.
func (r *Router) loadCache() {
	if _, err := r.db.Load(filepath.Join(r.config.Dir, netDBName)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		r.log.Warn("ignoring the saved netDB", "err", err)
	}
}

func (r *Router) loadProfiles() {
	if err := r.peers.Load(filepath.Join(r.config.Dir, profilesName)); err != nil {
		r.log.Warn("ignoring the saved peer profiles", "err", err)
	}
}

// save writes both caches. A failure is also reported as a Problem.
func (r *Router) save() error {
	if known, _ := r.db.Len(); known == 0 || r.health.has(ProblemClock) {
		return nil // a wrong clock may have kept good entries from being loaded
	}
	r.saveMu.Lock()
	defer r.saveMu.Unlock()
	err := errors.Join(r.db.Save(filepath.Join(r.config.Dir, netDBName)), r.peers.Save(filepath.Join(r.config.Dir, profilesName)))
	problem := ""
	if err != nil {
		problem = fmt.Sprintf("the router cannot save its peers, which will slow its next start: check free space and permissions in %s: %v", r.config.Dir, err)
	}
	r.report(ProblemDisk, problem)
	return err
}
