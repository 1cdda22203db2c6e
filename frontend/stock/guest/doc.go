// Package guest lets a frontend process serve Destinations of other processes on its router.
// Such a Destination is a guest there (a tenant). Its balancer and its keys stay in the process
// that hosts it. The guest's frontend gets only what its router needs: signed session
// configurations and LeaseSets.
//
// The frontend process runs a Server on a separate port:
//
//	server, err := guest.NewServer(guest.ServerConfig{Frontend: template, Member: true, TLS: mutual, BackendName: name})
//	err = server.Serve(ctx, listener)
//
// The hosting process has a Client for each frontend process, and a Guest for each Destination.
// onelease.Hosting does this for its HostingConfig.Frontends:
//
//	client, err := guest.NewClient(guest.ClientConfig{Name: "router-1", Dial: dial})
//	go client.Run(ctx)
//	g := client.NewGuest(guest.Config{Member: true, Control: serveBalancer})
//	go g.Run(ctx)                   // keeps the guest open until ctx is canceled
//	conn, err := g.DialSAM(ctx)     // as frontend.Frontend.DialSAM does
//
// This package is unsupported: any release may change, move or delete it.
//
// # The connection
//
// One mutual TLS connection carries all of a backend's guests on a frontend, as yamux streams. The
// backend opens a stream for each guest, which lasts as long as the guest, and one for each SAM
// connection. The frontend opens a stream for each guest's gRPC connection to its balancer. Each
// stream begins with a 24-byte header (wire.go), and the frontend sends a reply on each stream that
// the backend opens.
//
// # When the connection is lost
//
// The guest is kept for ServerConfig.Grace, so that its tunnels need not be rebuilt when the
// backend returns. The Client reconnects automatically. No other backend can take the guest over:
// it is bound to the name in the backend's certificate, and to a random 16-byte ID of its process.
package guest
