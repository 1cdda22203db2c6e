//go:build !linux

package plugin

import (
	"errors"
	"os/exec"
	"time"
)

// isolate fails: only Linux can kill a plugin when its host exits, so plugins are not started
// elsewhere.
func isolate(*exec.Cmd) error { return errors.New("plugins run only on Linux") }

func spareAtExit(*exec.Cmd) {}

func setLimits(int, Limits) error { return nil }

func preferForOOMKill(int) error { return nil }

func awaitExit(int) {}

func killGroup(int) {}

func cpuTime(int) time.Duration { return 0 }
