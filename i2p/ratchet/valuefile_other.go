//go:build !linux

package ratchet

import "os"

const (
	identitySize = 24
	bootSize     = 16
)

// identityOf returns zero: this platform cannot distinguish a file from its copies.
func identityOf(*os.File) (id [identitySize]byte) { return id }

// bootID returns zero: reboots are not detected on this platform.
func bootID() (id [bootSize]byte) { return id }

func isWritable(f *os.File) bool {
	info, err := f.Stat()
	return err == nil && info.Mode()&0o200 != 0
}
