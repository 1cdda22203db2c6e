//go:build !unix

package accept

// maxFiles returns the process's open file limit, or 0 if it is unknown.
func maxFiles() uint64 { return 0 }
