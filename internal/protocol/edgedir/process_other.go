//go:build !linux

package edgedir

// findArguments returns nil, because only Linux shows the command lines of other processes in files.
func findArguments(string) settings { return nil }
