package plugin

import (
	"errors"

	"github.com/onelease/onelease/backend/plugin/catalog"
)

// Reasons why a plugin does not run. The message of the wrapping error names the program and
// the cure.
var (
	// ErrConfig says that a Config cannot work; the message names the field.
	ErrConfig = errors.New("plugin configuration")
	// ErrChecksum says that the program is not the one that it was to be.
	ErrChecksum = catalog.ErrChecksum
	// ErrNotPlugin says that the program cannot be executed, or ended or said
	// something else than a plugin's first line.
	ErrNotPlugin = errors.New("not an Onelease plugin")
	// ErrVersion says that the program speaks another version of the protocol.
	ErrVersion = errors.New("incompatible version of the plugin protocol")
	// ErrSettings says that the plugin did not take its settings.
	ErrSettings = errors.New("settings rejected")
	// ErrStartLimit says that the plugin was not ready in time.
	ErrStartLimit = errors.New("not ready in time")
	// ErrNotServing says that there is nothing to reload: Serve does not run.
	ErrNotServing = errors.New("the plugin is not being served")

	errHung      = errors.New("it answered no health check: it hangs or was stopped")
	errDrained   = errors.New("it did not stop within its drain limit")
	errStopped   = errors.New("no longer wanted")
	errDeaf      = errors.New("it does not read its control stream")
	errViolation = errors.New("it violated the protocol")
	errDied      = errors.New("its process ended")
)
