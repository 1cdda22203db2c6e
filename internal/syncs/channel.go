// Package syncs provides synchronization primitives that package sync lacks.
package syncs

// IsClosed reports whether c is closed. No value may ever be sent on c.
func IsClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// Signal sends on c unless that would block. With a buffer of one, it wakes the receiver once for any number of calls.
func Signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
