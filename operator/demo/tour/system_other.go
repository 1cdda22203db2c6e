//go:build !linux

package tour

import (
	"errors"
	"syscall"
)

func checkPlugins(string) error { return errors.New("plugins run only on Linux") }

func machineAttributes() *syscall.SysProcAttr { return nil }

// adoptOrphans does nothing, since machines without plugins have no children.
func adoptOrphans() (killOrphans func()) { return func() {} }
