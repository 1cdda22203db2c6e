package upprocess

import (
	"time"

	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/internal/sockets"
	"github.com/onelease/onelease/machine/clustermember"
)

// An Environment is what a Process uses of its machine, apart from files. The zero value is the
// operating system. Unix sockets count as files: see unixsock.Mount.
type Environment struct {
	// TCP carries the connections to other machines, and those of built-in services to their targets.
	TCP sockets.Network
	// I2P is the network of the embedded routers.
	I2P *router.Network
	// Now is the clock by which a cluster's leader dates LeaseSets.
	Now func() time.Time
	// WallClock is the clock that the machine reports to the leader. Unlike Now, it may jump.
	WallClock func() time.Time
	// IsRestart reports whether the supervisor has announced a restart, as SIGUSR2 does.
	IsRestart func() bool
}

// Member returns the site's backend, or nil without a cluster.
func (s *Site) Member() *clustermember.Backend { return s.member }
