// Package syncutil provides synchronization primitives that package sync lacks.
package syncutil

// IsClosed reports whether c is closed. No value may ever be sent on c.
func IsClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
