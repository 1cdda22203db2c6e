//go:build !linux

package backend

// diesWithParent is false, because a host asks only Linux to kill its plugins.
const diesWithParent = false

func killOwnGroup() {}
