package admin

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
)

// ReloadCheck is the name of the check that reports a failed reload.
const ReloadCheck = "reload"

// ReloadPath is where a control socket serves LastReload.
const ReloadPath = "/reload"

// A LastReload runs a process's reloads, and holds the result of the most recent one. The zero value
// means success. It is safe for concurrent use.
type LastReload struct {
	err atomic.Pointer[error]

	mu     sync.Mutex // held during a reload
	reload func() error
}

// Handle sets the function that Run calls.
func (r *LastReload) Handle(reload func() error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.reload = reload
}

// Run reloads, and records the result.
func (r *LastReload) Run() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.reload == nil {
		return errors.New("the process is still starting, or has no configuration to read")
	}

	err := r.reload()
	r.Set(err)
	return err
}

// Set records the result of a reload.
func (r *LastReload) Set(err error) { r.err.Store(&err) }

// AddTo adds a failed advisory check to s if the last reload failed, and returns s.
func (r *LastReload) AddTo(s *Snapshot) *Snapshot {
	if err := r.err.Load(); err != nil && *err != nil {
		s.Advise(ReloadCheck, false, "", fmt.Sprintf("the last reload was refused: %v", *err))
	}
	return s
}
