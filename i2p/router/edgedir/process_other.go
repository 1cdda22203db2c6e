//go:build !linux

package edgedir

import "errors"

// findProcess finds nothing, because only Linux shows the command lines of other processes in files.
func findProcess(string) (process string, arguments settings) { return "", nil }

func openFiles(string) (open, limit int) { return 0, 0 }

// ReadProcess fails for the same reason.
func ReadProcess(int) (*Edge, error) { return nil, errors.ErrUnsupported }

// Listener returns 0, which means unknown.
func (e *Edge) Listener() uint64 { return 0 }

func (e *Edge) listenerAt(uint16) listener { return listener{} }
