package plugin

import (
	"errors"

	"github.com/onelease/onelease/backend/plugin/catalog"
)

// Reasons why a plugin does not run. The message of the wrapping error names the program and the
// fix.
var (
	// ErrConfig means that a Config is invalid; the message names the field.
	ErrConfig = errors.New("plugin configuration")
	// ErrChecksum means that the program does not have the expected checksum.
	ErrChecksum = catalog.ErrChecksum
	// ErrNotPlugin means that the program cannot be executed, or did not print a plugin's handshake
	// line.
	ErrNotPlugin = errors.New("not an Onelease plugin")
	// ErrVersion means that the program speaks another version of the protocol.
	ErrVersion = errors.New("incompatible version of the plugin protocol")
	// ErrSettings means that the plugin rejected its settings.
	ErrSettings = errors.New("settings rejected")
	// ErrStartLimit means that the plugin was not ready in time.
	ErrStartLimit = errors.New("not ready in time")
	// ErrNotServing means that there is nothing to reload, because Serve is not running.
	ErrNotServing = errors.New("the plugin is not being served")

	errUnresponsive = errors.New("plugin is not responding to health checks")
	errHung         = errors.New("plugin did not respond to health checks: it is hung or suspended")
	errDrainTimeout = errors.New("plugin did not stop within its drain limit")
	errStopped      = errors.New("stopped by the supervisor")
	errNotReading   = errors.New("plugin is not reading its control stream")
	errViolation    = errors.New("plugin violated the protocol")
	errNoProcess    = errors.New("plugin has no running process")
	errDied         = errors.New("plugin process exited")
)
