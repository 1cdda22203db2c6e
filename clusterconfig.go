package onelease

import (
	"context"
	"net"
	"time"
)

// A Cluster is a group of balancers that run elsewhere.
type Cluster struct {
	// Dir is the backend's directory, created by "onelease cluster join".
	Dir string
	// Balancers are the balancers' addresses. If empty, the addresses stored in the directories are
	// used.
	Balancers []string
	// Standby means that this backend gets new visitors only while no other backend can take them.
	// On Onelease routers, it also becomes the owner only while no other backend can.
	Standby bool
	// Weight is this backend's share of new visitors, 1 to 65535; 0 means 1. On Onelease routers it
	// requires SAM.
	Weight int
	// SAM, on Onelease routers, lets this backend serve together with all other backends that set
	// it. It is the host:port at which the other backends attach, with mutual TLS, while this
	// backend owns the Destination. If it is empty, no port is opened, and the backend serves only
	// while it is the owner.
	SAM string
	// Advertise is the host:port at which other backends reach the SAM port, if that differs from
	// SAM.
	Advertise string
	// Listen, if set, is used instead of a TCP listener to open the SAM port.
	Listen func(addr string) (net.Listener, error)
	// Dial connects to balancers, frontends and the owner instead of TCP.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// OneAtATime, on Onelease routers, lets only one backend serve, even in a partition. It names the
	// backends that may be chosen, the preferred one first; give all backends the same list. The choice
	// moves only if the chosen backend fails, or by command. backend.DutyOf reports it.
	OneAtATime []string
	// FailoverDelay is how long the chosen backend's Service may be unhealthy before another is chosen: a
	// minute if 0, and at least 20 s. A restart may take as long, and a minute in any case.
	FailoverDelay time.Duration
}

// A Predecessor is a program that publishes a Destination until another one replaces it; see
// Config.Replaces. It may be another process. *Node implements Predecessor.
type Predecessor interface {
	// Publishes reports whether the program publishes the Destination's LeaseSets. It returns false
	// if the program has exited.
	Publishes(ctx context.Context) (bool, error)
	// Retire stops the program from publishing. The argument is the date of the successor's next
	// LeaseSet. Retire returns that date or a later one, which the LeaseSet must then have. It is
	// called before each LeaseSet.
	Retire(ctx context.Context, published time.Time) (time.Time, error)
}
