// Package frontend connects one router to a service. It passes packets between the router and the
// backends, which attach over SAM, reports the router's inbound tunnels to the balancers, and gives
// the router the LeaseSets that the leader signs.
//
//	f, err := frontend.New(frontend.Config{
//		Name:    "router-1",
//		Router:  frontend.RouterConfig{Addr: "127.0.0.1:7654"},
//		Control: frontend.ControlConfig{Balancers: []string{"127.0.0.1:7660"}},
//		SAM:     []net.Listener{listener},
//	})
//	err = f.Run(ctx)
//
// A Frontend has no signing key, makes no decisions about LeaseSets and tracks no streams. Any
// number of frontends may serve one Destination, and with Config.AllDestinations one Frontend
// serves all Destinations of its cluster.
//
// # Two kinds of router
//
// On a stock router (i2pd or Java I2P), as in the example, the frontend holds the Destination's
// I2CP session. The router decrypts messages, and the frontend passes each packet to a backend.
// When it detects a new visitor's first packet, it installs the LeaseSet again, so that the router
// bundles it with the reply.
//
// On an Onelease router (RouterConfig.Own), neither the router nor the frontend can decrypt. The
// frontend carries out the leader's orders for the router's tunnels, and relays the encrypted
// messages to the owner, the one backend that holds the sessions with visitors. It refuses an owner
// or a LeaseSet whose fencing token is older than the newest it has accepted.
//
// # Without the balancers
//
// Traffic does not need the balancers. While no balancer responds, the frontend answers a stock
// router's requests with the last LeaseSet for as long as that LeaseSet is valid. It reopens a lost
// session with the last signed configuration, whose date i2pd does not check.
//
// # Upstream SAM
//
// With RouterConfig.SAM the frontend uses a stock SAM port instead of I2CP. The router then holds
// the keys and publishes its own LeaseSet, so that the last publisher wins, and only raw datagrams
// without ports pass. This mode is a fallback, and a baseline for comparisons.
package frontend
