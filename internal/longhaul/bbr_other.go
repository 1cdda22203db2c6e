//go:build !linux

package longhaul

import "errors"

func selectBBR(uintptr) error { return Check() }

func limitUnsent(uintptr) {}

// Check returns an error if Tune would have no effect.
func Check() error { return errors.New("the TCP congestion control BBR is selected only on Linux") }
