// Package frontend connects one router to a service. It holds the Destination's I2CP
// session on the router, passes packets between that session and the backends, which attach
// over SAM, reports the router's inbound tunnels to the balancers, and installs the LeaseSets
// that the leader signs.
//
//	f, err := frontend.New(frontend.Config{
//		Name:    "router-1",
//		Router:  frontend.RouterConfig{Addr: "127.0.0.1:7654"},
//		Control: frontend.ControlConfig{Balancers: []string{"127.0.0.1:7660"}},
//		SAM:     []net.Listener{listener},
//	})
//	err = f.Run(ctx)
//
// A Frontend has no signing key, makes no decisions about LeaseSets and tracks no streams. It only
// detects a new visitor's first packet, and then gives the router its LeaseSet again. Any number of
// frontends may serve one Destination, and with Config.AllDestinations one Frontend serves all
// Destinations of its cluster.
//
// # Without the balancers
//
// Traffic does not need the balancers. While none answers, the frontend answers the router's
// requests with the last LeaseSet for as long as that is valid. It opens a lost session again
// with the last signed configuration, whose date i2pd does not check.
//
// # Upstream SAM
//
// With RouterConfig.SAM the frontend uses a stock SAM port instead of I2CP. The router then holds
// the keys and publishes its own LeaseSet, so that the last publisher wins, and only raw datagrams
// without ports pass. This mode is a fallback, and a baseline for comparisons.
package frontend
