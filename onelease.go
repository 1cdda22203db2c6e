// Package onelease puts a Go program on I2P. The program gets an address, a Destination, at which it
// listens and from which it dials. This is a complete site, behind the i2pd of its machine:
//
//	node, err := onelease.Start(onelease.Config{
//		Dir:     "site",
//		Routers: []onelease.Router{{Name: "a", Edge: "/var/lib/i2pd"}},
//		Service: backend.HTTP(0, handler),
//	})
//	defer node.Close()
//	fmt.Println("http://" + node.Address())
//
// # Start here
//
// Most programs need only these names:
//
//   - [Start] starts a Destination, and [Run] serves one until a context is canceled.
//   - [Config] describes it. Set Dir, which keeps the address across restarts, Routers and Service.
//   - [Router] names an i2pd by its Edge. The site survives the loss of one of several.
//   - [Node.Destination] is the address, and [Node.Ready] waits until visitors can find it.
//   - [Node.Listen] returns a net.Listener, and [Node.DialContext] a net.Conn.
//   - [backend.HTTPClient] makes requests to other I2P sites.
//   - [Node.Close] lets open requests finish, and stops.
//   - [backend.HTTP] turns an http.Handler into a [backend.Service]. Unlike http.Serve, it hides the
//     machine's clock.
//   - [backend.RemoteOf] identifies a request's visitor, and [backend.ReportHealth] sends visitors to
//     another machine.
//   - [github.com/onelease/onelease/machine.Run] is Run on three machines, any of which may fail.
//   - [github.com/onelease/onelease/backend/servicetest.Start] tests a Service without a router.
//
// docs/go-api.md lists the other packages for applications.
//
// # Routers
//
// An edge is an unmodified i2pd, set up as in docs/edges.md, behind which the Node runs an Onelease
// router. That is the recommended kind. There are two others, and all routers of a Node must be either
// Onelease routers or stock routers.
//
// Stock routers, such as Java I2P, are reached over I2CP. Members serve visitors, and publishers
// publish the LeaseSet. A browser needs minutes to recover from the loss of its router.
//
//	Routers: []onelease.Router{
//		{Name: "a", Addr: "127.0.0.1:7654", Member: true},
//		{Name: "b", Addr: "127.0.0.1:7664", Member: true},
//		{Name: "c", Addr: "127.0.0.1:7674", Publisher: true},
//	}
//
// Config.OwnRouter embeds an Onelease router without an edge, for a private Config.Network. On the
// public network it needs Config.AllowDirect, since it does not hide its operator: see
// docs/security.md. [Node.ChangeRouters] adds and removes routers at run time. Package test/embedded
// provides simulated routers, on which the examples run.
//
// # Many Destinations
//
// A program that opens and closes Destinations, for example one for each user, uses a [Hosting]
// instead of a Node. The Destinations of a Hosting share only the routers.
//
//	hosting, err := onelease.NewHosting(onelease.HostingConfig{Routers: routers})
//	d, err := hosting.Open(ctx, onelease.Opening{}) // new keys, not published
//	conn, err := d.Host().DialContext(ctx, "i2p", "....b32.i2p:80")
//	...
//	d.Close()
//
// # Parts
//
// A Node consists of a balancer, a frontend for each router, and a backend that runs the service.
// Packages balancer, frontend and backend implement these parts of I2P's proposal 140. They can also run
// in separate processes, and [Config.Cluster] makes a Node a backend of such a cluster.
// This package does not link Raft.
package onelease
