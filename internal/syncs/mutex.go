package syncs

import "sync"

// A Mutex is a lock that may be held while waiting for the network. A sync.Mutex cannot be used for
// that in tests: a goroutine that waits for one stops the clock of testing/synctest, so the holder
// would wait forever. The zero value is unlocked.
type Mutex struct {
	once sync.Once
	held chan struct{}
}

// Lock locks m, blocking until it is available.
func (m *Mutex) Lock() {
	m.once.Do(func() { m.held = make(chan struct{}, 1) })
	m.held <- struct{}{}
}

// TryLock locks m if it is available, and reports whether it was.
func (m *Mutex) TryLock() bool {
	m.once.Do(func() { m.held = make(chan struct{}, 1) })
	select {
	case m.held <- struct{}{}:
		return true
	default:
		return false
	}
}

// Unlock unlocks m, which must be locked.
func (m *Mutex) Unlock() { <-m.held }
