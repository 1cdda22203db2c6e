package pki

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// A Reloader holds a node's credentials across renewals of their files. New connections use those
// of the last successful Reload, and open connections are unaffected. It is safe for concurrent
// use.
type Reloader struct {
	dir      string
	current  atomic.Pointer[Credentials]
	reloadMu sync.Mutex // one Reload at a time, so that the last to start wins
}

// NewReloader reads the files in dir. The errors are those of Load and of Check.
func NewReloader(dir string) (*Reloader, error) {
	c, err := loadValid(dir)
	if err != nil {
		return nil, err
	}
	r := &Reloader{dir: dir}
	r.current.Store(c)
	return r, nil
}

// Static returns a Reloader without files, whose Reload does nothing. It is for nodes that run in
// one process.
func Static(c *Credentials) *Reloader {
	r := &Reloader{}
	r.current.Store(c)
	return r
}

// Credentials returns the current credentials. If their dates do not match the clock, it first looks
// whether the files have been repaired.
func (r *Reloader) Credentials() *Credentials {
	if r.current.Load().Check(time.Now()) != nil {
		_ = r.Reload() // otherwise the peer reports what is wrong with the old ones
	}
	return r.current.Load()
}

// Reload reads the files again. If they are unusable, or belong to another node or cluster
// (ErrChanged), the old credentials stay in use.
func (r *Reloader) Reload() error {
	if r.dir == "" {
		return nil
	}
	r.reloadMu.Lock()
	defer r.reloadMu.Unlock()
	old := r.current.Load()
	c, err := loadValid(r.dir)
	if err == nil && c.identity != old.identity {
		err = fmt.Errorf("%s in %s belongs to %v: %w; restore the certificate of %v", nodeCertFile, r.dir, c.identity, ErrChanged, old.identity)
	}
	if err != nil {
		return fmt.Errorf("keeping the certificate that expires %s: %w", date(old.Expires()), err)
	}
	r.current.Store(c)
	return nil
}

func loadValid(dir string) (*Credentials, error) {
	c, err := Load(dir)
	if err != nil {
		return nil, err
	}
	if err := c.Check(time.Now()); err != nil {
		return nil, fmt.Errorf("%s in %s: %w", nodeCertFile, dir, err)
	}
	return c, nil
}
