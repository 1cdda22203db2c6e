//go:build !linux

package plugin

import (
	"errors"
	"os/exec"
)

// isolate fails: only Linux can kill a plugin when its host exits, so plugins are not started
// elsewhere.
func isolate(*exec.Cmd) error { return errors.New("plugins run only on Linux") }

func isolateTool(*exec.Cmd) {}

func spareAtExit(*exec.Cmd) {}

func preferForOOMKill(int) error { return nil }

func awaitExit(int) {}
