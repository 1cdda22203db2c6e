//go:build !linux

package changes

import (
	"errors"

	"github.com/onelease/onelease/raftstate/replica/cutfile"
)

// A Tracker cannot be made on this system.
type Tracker struct{}

// Watch fails on this system.
func Watch(string, *cutfile.File) (*Tracker, error) { return nil, errors.ErrUnsupported }

// WatchCheckout fails on this system.
func WatchCheckout(string, *cutfile.File) (*Tracker, error) { return nil, errors.ErrUnsupported }

func (*Tracker) Changed() bool                              { return true }
func (*Tracker) ComparesContent() bool                      { return false }
func (*Tracker) Sweep()                                     {}
func (*Tracker) Audit()                                     {}
func (*Tracker) Cut(func(cutfile.Op) error) (Result, error) { return Result{}, errors.ErrUnsupported }
func (*Tracker) Close() error                               { return nil }
