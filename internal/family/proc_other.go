//go:build !linux

package family

import (
	"errors"
	"syscall"
	"time"
)

// Own returns the zero Family, since only Linux has any.
func Own(uint64) Family { return Family{} }

// Adopt fails with errors.ErrUnsupported.
func (f *Family) Adopt(int, Limits) error { return errors.ErrUnsupported }

// CPUTime returns 0.
func (f Family) CPUTime() time.Duration { return 0 }

func (f Family) scan() []int { return nil }

func (f Family) signal(int, syscall.Signal) {}

func parentOf(int) int { return 0 }
