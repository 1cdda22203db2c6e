// Package backend is the application framework. It runs a Service behind one I2P Destination that
// many frontends, each with a router, serve together.
//
// A Host connects to every frontend, and terminates streams and datagrams above all of them. It
// replies to a remote (a visitor) through the frontend that the remote's packets arrive on, since
// only that router can decrypt what the remote sends next. When a frontend is lost, the Host pings
// its remotes through the others (see HelloProtocol), and their streams continue there. The service
// sees none of this: it has a net.Listener, a DialContext and a net.PacketConn.
//
//	keys, err := i2p.ReadKeyFile("echo.dat")
//	host, err := backend.NewHost(backend.Config{
//		Frontends:   []backend.Frontend{{Addr: "127.0.0.1:7656"}},
//		Destination: keys.Destination,
//		Signer:      keys,
//	})
//	err = backend.Run(ctx, host, myService) // calls myService.Serve
//
// HTTP turns an http.Handler into a Service, Listener and Packets do so for a function, and
// Services combines several. The packages under plugins are ready-made services with Settings.
//
// A service can also be a plugin, a separate program that Onelease starts. Its main only calls
// Serve, and its Node is a proxy for the Host in Onelease's process. Package plugin has an example.
//
// Several Hosts can share a Destination behind the same frontends: give each a Config.Name. Each
// packet then goes to one of them, new streams in proportion to Config.Weight, and Host.Drain takes
// one out of service.
//
// A backend need not have the Destination's signing key: with Config.Credentials it signs with
// transient keys that the balancers authorize for a day at a time; see package delegate.
//
// Package backend is not a router and never talks to one, and it leaves LeaseSets to packages
// frontend and balancer. An application that uses it links neither Raft nor a database.
package backend
