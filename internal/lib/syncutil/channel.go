// Package syncutil has the synchronization primitives that package sync lacks.
package syncutil

// IsClosed reports whether c is closed. Nothing is ever sent on c: it is closed when something has
// happened.
func IsClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
