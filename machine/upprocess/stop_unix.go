//go:build unix

package upprocess

import (
	"os/signal"
	"syscall"
)

// Go programs ignore SIGUSR2 by default, so this changes nothing else in a linked program, and a unit can send it
// to any release.
func init() { signal.Notify(restartSignals, syscall.SIGUSR2) }
