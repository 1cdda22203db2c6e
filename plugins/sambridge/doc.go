// Package sambridge is a SAM bridge (SAM 3.0 to 3.3) whose sessions are multihomed: all routers of
// an onelease.Hosting serve the Destination of a SAM program. Its streams and datagrams survive the
// loss of a router.
//
//	hosting, err := onelease.NewHosting(onelease.HostingConfig{Routers: routers})
//	ln, err := net.Listen("tcp", "127.0.0.1:7656")
//	bridge, err := sambridge.New(sambridge.Config{Hosting: hosting, Listeners: []net.Listener{ln}})
//	err = bridge.Run(ctx)
//
// The bridge follows the SAM 3.3 specification and, where that is silent, Java I2P's bridge.
// Package sam parses and formats the lines, both here and in the frontends' packet server.
//
// With Config.Site the bridge is a service of a site, which may span machines. That is the built-in
// service sam of "onelease up".
//
// # Users
//
// A session belongs to the user that created it. All connections without a password share an
// unnamed user, as on other bridges. Each user has its own session IDs, and cannot see the sessions
// of others.
//
// Connections from other machines need a password, and TLS unless Config.AllowPlain is set. See
// Users.
package sambridge
