// Package frontend connects one router to a site. It is the frontend of I2P's proposal 140: many run
// in parallel, and each talks to one router. In the recommended setup every machine runs one for the
// Onelease router behind its i2pd.
//
// A [Frontend] carries out the leading balancer's orders for the router's tunnels, reports those
// tunnels, and gives the router the LeaseSets to publish. It relays encrypted messages between the
// router and the owner, the one backend that holds the sessions with visitors. In a cluster the owner
// attaches over SAM. ARCHITECTURE.md names the code for each of the proposal's messages.
//
// A Frontend neither signs nor decrypts, makes no decisions about LeaseSets, and tracks no streams.
// Traffic does not need the balancers. The Frontend refuses an owner or a LeaseSet whose fencing token
// is older than the newest it has accepted. With Config.AllDestinations it serves all Destinations of
// its cluster.
//
// This package has what both kinds of router need: the stream to the leader, the listeners and the fencing
// tokens. Package driver runs an Onelease router, and package stock a stock router.
//
// # Running one
//
// [github.com/onelease/onelease.Start] and [github.com/onelease/onelease/machine.Run] call [New] and
// [Frontend.Run] for each router, with RouterConfig.Own. For a runnable example, examples/hello has one
// frontend, and examples/ha-cluster/run.sh starts three on a private network and kills each one's machine.
// examples/assembly connects frontends to balancers and a backend by hand, on stock routers.
//
// # Another mode: stock routers
//
// On i2pd or Java I2P alone, the frontend holds the Destination's I2CP session. One of a site's frontends must be
// a Publisher, or no visitor can look the site up. With a single router, that frontend is the Member too:
//
//	f, err := frontend.New(frontend.Config{
//		Name:      "router-1",
//		Member:    true,
//		Publisher: true,
//		Router:    frontend.RouterConfig{Addr: "127.0.0.1:7654"},
//		Control:   frontend.ControlConfig{Balancers: []string{"127.0.0.1:7660"}},
//		SAM:       []net.Listener{listener},
//	})
//	if err == nil {
//		err = f.Run(ctx)
//	}
//
// The router then decrypts messages, and the frontend passes each packet to a backend.
//
// # Another mode: upstream SAM
//
// With RouterConfig.SAM the frontend uses a stock SAM port instead of I2CP. The router then holds
// the keys and publishes its own LeaseSet, so that the last publisher wins, and only raw datagrams
// without ports pass. This mode is a fallback, and a baseline for comparisons.
package frontend
