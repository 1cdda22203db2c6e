// Package onelease puts a Go program on I2P. The program gets an address, a Destination, at which it
// listens and from which it dials. This is a complete site:
//
//	node, err := onelease.Start(onelease.Config{Dir: "site", OwnRouter: true})
//	fmt.Println("http://" + node.Destination().Base32())
//	err = backend.HTTP(80, handler).Serve(ctx, node)
//
// Dir stores the keys, so the address stays the same across restarts. OwnRouter embeds an I2P
// router, which joins the public network unless Config.Network names a private network.
// [Node.Ready] waits until visitors can find the site. [Node.Listen] returns a net.Listener for
// other protocols.
//
// A client dials, from the same Node or another:
//
//	client := http.Client{Transport: &http.Transport{DialContext: node.DialContext}}
//	page, err := client.Get("http://....b32.i2p/")
//
// # Routers
//
// A Destination can use several routers, so that it survives the loss of a router. The routers may
// be stock routers (i2pd or Java I2P), which are reached over I2CP. Members serve visitors, and
// publishers publish the LeaseSet:
//
//	node, err := onelease.Start(onelease.Config{Dir: "site", Routers: []onelease.Router{
//		{Name: "a", Addr: "127.0.0.1:7654", Member: true},
//		{Name: "b", Addr: "127.0.0.1:7664", Member: true},
//		{Name: "c", Addr: "127.0.0.1:7674", Publisher: true},
//	}})
//
// Alternatively, the routers may be Onelease routers, in this process or in other processes: see
// [OwnRouter]. Onelease routers are a new implementation, and docs/security.md explains what that
// means for anonymity. [Node.ChangeRouters] adds and removes routers at run time. Package
// test/embedded provides simulated routers for tests.
//
// # Services
//
// http.Serve works on a listener, but its Date header reveals the machine's clock, and its requests
// are aborted when the Node closes. A Service created by [backend.HTTP] has neither problem. [Run]
// serves it until ctx is canceled:
//
//	err := onelease.Run(ctx, onelease.Config{Dir: "site", OwnRouter: true, Service: backend.HTTP(80, handler)})
//
// Package backend has more services, for streams, for datagrams, and to combine several. Package
// backend/servicetest tests them without a router.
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
// On either kind of router a Node consists of a balancer, a frontend for each router, and a backend
// that runs the service. Packages balancer, frontend and backend run these parts in separate
// processes or machines, and [Config.Cluster] joins such a cluster. A program that imports this
// package does not link Raft, unless it runs several balancers itself ([Config.Balancers]).
package onelease
