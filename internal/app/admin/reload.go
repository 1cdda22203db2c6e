package admin

import (
	"fmt"
	"sync/atomic"
)

// ReloadCheck is the name of the check that reports a failed reload.
const ReloadCheck = "reload"

// A LastReload holds the result of a process's most recent SIGHUP. The zero value means success. It
// is safe for concurrent use.
type LastReload struct{ err atomic.Pointer[error] }

// Set records the result of a reload.
func (r *LastReload) Set(err error) { r.err.Store(&err) }

// AddTo adds a failed advisory check to s if the last reload failed, and returns s.
func (r *LastReload) AddTo(s *Snapshot) *Snapshot {
	if err := r.err.Load(); err != nil && *err != nil {
		s.Advise(ReloadCheck, false, "", fmt.Sprintf("the last SIGHUP was refused: %v", *err))
	}
	return s
}
