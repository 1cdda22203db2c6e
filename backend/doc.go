// Package backend is the application framework. It runs a Service behind one I2P Destination that
// many frontends, each with a router, serve together.
//
// A Host terminates streams and datagrams above all the routers, so a stream survives the loss of
// the router that carried it. The service sees no routers: it has a net.Listener, a DialContext and
// a net.PacketConn. There are two kinds of router:
//
//   - Stock routers (i2pd or Java I2P) decrypt messages themselves. The Host connects to every
//     frontend in Config.Frontends. It replies to a visitor through the frontend that the visitor's
//     packets arrive on, since only that router can decrypt what the visitor sends next. When a
//     frontend is lost, the Host pings its visitors through the others (see HelloProtocol), and
//     their streams continue there.
//   - Onelease routers and their frontends only relay encrypted messages. One backend, the owner,
//     holds the encrypted sessions in Config.Endpoint, so any router can carry any visitor. Other
//     backends exchange packets with the owner (see Config.Owner). Package onelease sets both
//     fields.
//
// This example runs a service behind the frontend of a stock router:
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
// Exported names such as RemoteOf and MaxRemotes call a visitor a "remote".
//
// A service can also be a plugin, a separate program that Onelease starts. Its main function only
// calls Serve, and its Node is a proxy for the Host in Onelease's process. Package plugin has an
// example.
//
// Several Hosts can share a Destination behind the same frontends: give each a Config.Name. Each
// packet then goes to one of them, new streams in proportion to Config.Weight, and Host.Drain takes
// one out of service.
//
// A backend need not have the Destination's signing key: with Config.Credentials it signs with
// transient keys that the balancers authorize for a day at a time; see package delegate.
//
// Package backend is not a router and reaches routers only through frontends or an Endpoint. It
// leaves LeaseSets to packages frontend and balancer. An application that uses it links neither
// Raft nor a database.
package backend
