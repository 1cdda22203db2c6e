//go:build !linux

package runner

import "os/exec"

// Plugins run only on Linux.
func isolate(*exec.Cmd, bool) {}
