//go:build !linux

package plugin

import (
	"errors"
	"os/exec"
)

// Outside Linux nothing kills a plugin with its host, so none is started.
func isolate(*exec.Cmd) error { return errors.New("plugins run only on Linux") }

func limit(int, Limits) error { return nil }

func awaitExit(int) {}

func killGroup(int) {}
