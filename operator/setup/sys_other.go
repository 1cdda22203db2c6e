//go:build !linux

package setup

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
)

// Local fails without systemd, so these functions are never called.

func ownerOf(fs.FileInfo) owner                          { return owner{} }
func copyAttributes(*os.File, string, fs.FileInfo) error { return errors.ErrUnsupported }
func runAs(*exec.Cmd, owner, []string)                   {}

func clockIsSynchronized() bool { return true }
