package confine

import (
	"fmt"
	"strings"
)

// A plugin that cannot be confined does not start. This file has the refusals, for the start and for earlier checks.

// These name a service's key in all of its forms.
const (
	allowNetwork = "add allow-network = true to its service (the flag --allow-network; in Go, AllowNetwork)"
	unconfine    = "add unconfined = true to its service (the flag --unconfined; in Go, Unconfined)"
)

// NetworkHint is for a plugin that may have failed because it is offline.
// Onelease sees only that a socket was denied, and not its address, so the hint must suit both kinds.
const NetworkHint = "the plugin has no network: it reaches an I2P address only through backend.HTTPClient or node.DialContext, which need no setting and no DNS; " +
	"if it needs any other address, which can reveal the machine's own, " + allowNetwork

// Works reports whether this machine can confine a plugin that has the default settings.
func Works() bool { return Supported() && CanDenyNetwork() }

// UnconfinedNotice is for a command that only tries a plugin on a private network. Unless confinement Works, that runs
// the plugin unconfined.
func UnconfinedNotice() string {
	reason := ErrUnsupported
	if Supported() {
		reason = ErrNetworkUnsupported
	}
	return fmt.Sprintf("The plugin runs unconfined, since %v. A real site would not start it here without consent.", reason)
}

// CheckSupport returns why this machine cannot confine a plugin with the View, or nil.
func (v *View) CheckSupport() error {
	switch {
	case !Supported():
		return fmt.Errorf("the plugin cannot be confined, since %w: use Linux 5.19 or later with landlock in /sys/kernel/security/lsm; "+
			"or, to let the plugin read the site's keys, %s", ErrUnsupported, unconfine)
	case v.isOffline && !CanDenyNetwork():
		return fmt.Errorf("the plugin cannot be confined, since %w: to let it have the network, %s", ErrNetworkUnsupported, allowNetwork)
	}
	return nil
}

// CheckUnsavable returns the refusal for the result of Unsavable, or nil if that is empty.
func CheckUnsavable(paths []string) error {
	if len(paths) == 0 {
		return nil
	}
	return fmt.Errorf("a confined plugin cannot save %s beside Onelease's secrets: stop the plugin, and move that to a directory of its own; "+
		"or, if the plugin only reads it, run chmod a-w on it; or, to let the plugin read the site's keys, %s", strings.Join(paths, ", "), unconfine)
}
