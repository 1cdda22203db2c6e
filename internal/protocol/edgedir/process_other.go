//go:build !linux

package edgedir

import "errors"

// findArguments returns nil, because only Linux shows the command lines of other processes in files.
func findArguments(string) settings { return nil }

// ReadProcess fails for the same reason.
func ReadProcess(int) (*Edge, error) { return nil, errors.ErrUnsupported }

// Listener returns 0, which means unknown.
func (e *Edge) Listener() uint64 { return 0 }
