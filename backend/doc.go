// Package backend runs a site's application. It is the backend of I2P's proposal 140: it is shared by
// all frontends, and never talks to a router. In the recommended setup every machine runs one, which
// holds its visitors' streams and passes them to a [Service].
//
// A Service is a program's part of the site. The same Service runs linked (onelease.Config.Service), on
// three machines (package machine), as a plugin of the onelease command, and in tests (package
// servicetest). [HTTP] and [Listener] have runnable examples.
//
//	service := backend.HTTP(0, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
//		fmt.Fprintln(w, "Hello,", backend.RemoteOf(r.Context()).Hash.Base32())
//	}))
//
// # Start here
//
// Most programs need only these fifteen names:
//
//   - [HTTP] makes a [Service] of an http.Handler, [Listener] of a function that accepts streams, and
//     [Packets] of one that exchanges datagrams of a [Kind].
//   - [Services] combines several, and [ServiceFunc] makes one of any function.
//   - [Node] is a Service's view of its Destination: it listens, dials and looks up names.
//   - [RemoteOf] returns the visitor of an HTTP request, as an [Addr].
//   - [Draining] signals a live feed or a WebSocket to end, and [Reset] aborts a stream.
//   - [ReportHealth] sends visitors to other machines while this one cannot serve.
//   - [DutyOf] reports whether this machine is drained, or chosen to serve alone.
//   - [Serve] is the main function of a plugin: see package plugin.
//
// The packages under plugins are ready-made services. Exported names such as RemoteOf and MaxRemotes
// call a visitor a "remote".
//
// # Hosts
//
// The rest of the package is the [Host] that runs a Service. Packages onelease and machine create it,
// so only a program that attaches to separate frontends by itself needs [NewHost], [Config] and [Run].
//
// A Host terminates streams and datagrams above all the routers, so a stream survives the loss of
// the router that carried it. The service sees no routers: it has a net.Listener, a DialContext and
// a net.PacketConn.
//
// Onelease routers and their frontends only relay encrypted messages. One backend, the owner, holds
// the encrypted sessions in Config.Endpoint, so any router can carry any visitor. Other backends
// exchange packets with the owner (see Config.Owner). Package onelease sets both fields.
//
// The Node of a plugin is a proxy for the Host in Onelease's process.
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
//
// A reader of the recommended setup can skip the files named stock*.go, which serve only stock routers.
// ownrouters.go and owner.go have the code for Onelease routers.
//
// # Another mode: stock routers
//
// Stock routers (i2pd or Java I2P) decrypt messages themselves. The Host connects to every frontend in
// Config.Frontends. It replies to a visitor through the frontend that the visitor's packets arrive on,
// since only that router can decrypt what the visitor sends next. When a frontend is lost, the Host
// pings its visitors through the others, and their streams continue there.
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
package backend
