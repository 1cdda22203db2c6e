// Package backend is the API for a site's application. In I2P's proposal 140 the backend is shared by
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
// Most programs need only these names:
//
//   - [HTTP] makes a [Service] of an http.Handler, [Listener] of a function that accepts streams, and
//     [Packets] of one that exchanges datagrams of a [Kind].
//   - [Services] combines several, and [ServiceFunc] makes one of any function.
//   - [Node] is a Service's view of its Destination: it listens, dials and looks up names.
//   - [HTTPClient] makes requests to other I2P sites.
//   - [RemoteOf] returns the visitor of an HTTP request, as an [Addr].
//   - [Draining] signals a live feed or a WebSocket to end, and [Reset] aborts a stream.
//   - [ReportHealth] sends visitors to other machines while this one cannot serve.
//   - [DutyOf] reports whether this machine is drained, or chosen to serve alone.
//   - [Serve] is the main function of a plugin: see package plugin.
//
// The packages under plugins are ready-made services. Exported names such as RemoteOf and MaxRemotes
// call a visitor a "remote".
//
// # What runs a Service
//
// A linked Service gets a host.Host as its Node, which packages onelease and machine create. A plugin gets a proxy for
// the Host in Onelease's process. This package therefore links none of I2P's protocols for streams and sessions, and
// neither Raft nor a database.
package backend
