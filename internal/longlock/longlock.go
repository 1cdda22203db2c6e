// Package longlock has a mutex for locks that are held while waiting for the network. A goroutine that
// waits for a sync.Mutex stops the clock of testing/synctest, so the holder would wait forever.
package longlock

import "sync"

// A Mutex is unlocked at its zero value.
type Mutex struct {
	once sync.Once
	held chan struct{}
}

// Lock waits until m is free.
func (m *Mutex) Lock() {
	m.once.Do(func() { m.held = make(chan struct{}, 1) })
	m.held <- struct{}{}
}

// Unlock frees m, which must be locked.
func (m *Mutex) Unlock() { <-m.held }
