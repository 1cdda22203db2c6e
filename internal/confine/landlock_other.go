//go:build !linux

package confine

import (
	"io/fs"
	"net"
	"os/exec"
)

// Supported reports whether Start works.
func Supported() bool { return false }

// HidesSockets reports whether a View also applies to connections to Unix sockets.
func HidesSockets() bool { return false }

// CanDenyNetwork reports whether an offline View works on this architecture.
func CanDenyNetwork() bool { return false }

// MayBeConfined reports false, since no program is.
func MayBeConfined(*net.UnixConn) bool { return false }

// Start returns ErrUnsupported.
func (v *View) Start(*exec.Cmd) error { return ErrUnsupported }

// IsOwn reports true, since no plugin runs for which that matters.
func IsOwn(string) bool { return true }

func isAccessible(string, fs.FileInfo) bool { return true }

func mayBecomeWritable(string) bool { return true }

func linkCount(fs.FileInfo) int { return 1 }
