//go:build !linux

package plugindata

import (
	"errors"
	"os"
)

// Plugins run only on Linux.

func tryLock(*os.File) error { return errors.ErrUnsupported }

func isLocked(string) bool { return false }
