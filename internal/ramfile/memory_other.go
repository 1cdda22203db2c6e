//go:build !linux

package ramfile

import (
	"errors"
	"os"
)

// Other systems have no standard file system in memory, so Open always fails there.

func isMemory(string) bool { return false }

// MakePrivate is not supported.
func MakePrivate(string) error { return errors.ErrUnsupported }

func lock(*os.File) error { return errors.ErrUnsupported }

func touch(string) error { return errors.ErrUnsupported }
