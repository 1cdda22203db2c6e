// Package onelease puts a Go program on I2P: it listens at an address of its own, a
// Destination, and connects to others. This is a whole site:
//
//	node, err := onelease.Start(onelease.Config{Dir: "site", OwnRouter: true})
//	fmt.Println("http://" + node.Destination().Base32())
//	err = backend.HTTP(80, handler).Serve(ctx, node)
//
// Dir keeps the keys, so that the address is the same at the next start. OwnRouter has the
// program bring its I2P router: nothing else has to run. [Node.Ready] waits until others can
// find the site. [Node.Listen] returns a net.Listener for other protocols; with http.Serve on it,
// the Date header would reveal the machine's clock.
//
// A client dials in place of listening, by the same Node or one of its own:
//
//	client := http.Client{Transport: &http.Transport{DialContext: node.DialContext}}
//	page, err := client.Get("http://....b32.i2p/")
//
// # Routers
//
// The package's purpose is a Destination on several routers at once: one can die, and
// visitors go on by the others. They may be stock ones, i2pd or Java I2P, by the addresses
// of their I2CP. Members serve, publishers publish:
//
//	node, err := onelease.Start(onelease.Config{Dir: "site", Routers: []onelease.Router{
//		{Name: "a", Addr: "127.0.0.1:7654", Member: true},
//		{Name: "b", Addr: "127.0.0.1:7664", Member: true},
//		{Name: "c", Addr: "127.0.0.1:7674", Publisher: true},
//	}})
//
// Or they are of Onelease, in this process or others: see [OwnRouter]. These are young, and
// docs/own-routers.md says what that means for anonymity. For tests and to try things there
// are routers that need no network, in package test/embedded.
//
// # Services
//
// http.Serve does for a first page. It tells the time in each answer, which may show what
// else is on the machine, and its requests are cut when the Node closes. A site that stays is
// better a Service, made by [backend.HTTP], which does neither; [Run] runs it until ctx ends:
//
//	err := onelease.Run(ctx, onelease.Config{Dir: "site", OwnRouter: true, Service: backend.HTTP(80, handler)})
//
// Package backend has more of them, for streams, datagrams and several at once, and
// backend/servicetest tests them without a router.
//
// # Many Destinations
//
// A program with Destinations that come and go, such as one for each of its users, has
// a [Hosting] in place of a Node: its Destinations share routers and nothing else.
//
//	hosting, err := onelease.NewHosting(onelease.HostingConfig{Routers: routers})
//	d, err := hosting.Open(ctx, onelease.Opening{}) // new keys, nobody can find it
//	conn, err := d.Host().DialContext(ctx, "i2p", "....b32.i2p:80")
//	...
//	d.Close()
//
// # Parts
//
// On either kind of router a Node is a balancer, a frontend for each router, and a backend with
// the service. They do not know that they share a process; split over processes and machines
// they are packages balancer, frontend and backend, and [Config.Cluster] joins those. A
// program that links this package links no raft, unless it makes several balancers itself
// ([Config.Balancers]).
package onelease
