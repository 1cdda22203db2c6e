//go:build !linux

package freeze

import (
	"context"
	"errors"
)

// Families fails on this system.
func Families(context.Context, ...int) (thaw func(), err error) { return nil, errors.ErrUnsupported }
