//go:build !linux

package family

import (
	"context"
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

// Freeze fails with errors.ErrUnsupported.
func Freeze(context.Context, ...Family) (thaw func(), err error) { return nil, errors.ErrUnsupported }

// Thaw does nothing.
func (f Family) Thaw() {}

func (f Family) scan() []int { return nil }

func (f Family) signal(int, syscall.Signal) {}

func parentOf(int) int { return 0 }
