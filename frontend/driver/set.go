package driver

import (
	"sync"

	"github.com/onelease/onelease/i2p"
)

// A Set holds the running Drivers of one router, which has one for each Destination. It is safe for concurrent use.
type Set struct {
	mu      sync.Mutex
	drivers map[*Driver]struct{}
}

// joinSet adds d to Config.Set, until leave is called.
func (d *Driver) joinSet() (leave func()) {
	s := d.config.Set
	if s == nil {
		return func() {}
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.drivers == nil {
		s.drivers = map[*Driver]struct{}{}
	}
	s.drivers[d] = struct{}{}
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.drivers, d)
	}
}

// Find returns the Driver of a Destination, or nil.
func (s *Set) Find(destination i2p.Hash) *Driver {
	s.mu.Lock()
	defer s.mu.Unlock()
	for d := range s.drivers {
		d.mu.Lock()
		matches := d.destination == destination
		d.mu.Unlock()
		if matches {
			return d
		}
	}
	return nil
}
