// Package streaming implements I2P's streaming protocol over any packet link: reliable byte streams
// between Destinations, as net.Conn and net.Listener.
//
// A Stack holds the streams of one Destination. It knows neither routers nor frontends: a Link
// sends its packets, and the owner of the Link passes received packets to Receive. A stream
// therefore lives as long as the Stack, whichever router carries its packets.
//
//	stack, err := streaming.New(streaming.Config{Origin: origin, Link: link})
//	ln, err := stack.Listen(0)
//	go http.Serve(ln, handler)
//	...
//	conn, err := stack.Dial(ctx, streaming.NewRemote(destination), 0, 80)
//
// A received packet goes through Stack.Receive (receive.go) to its Stream, whose receiver puts the
// data into order (buffer.go) for Stream.Read (stream.go). Stream.Write cuts data into segments,
// and outputLocked (output.go) sends them in turns with the other streams on their path (flow.go), as
// their shared window allows (congestion.go). A peer may have several paths (bundle.go), between which
// bulk transfers move (paths.go). One table holds what depends on the peer's software (peer.go).
//
// The format is that of I2P's "Streaming Protocol Specification". The only clock is that of package
// time, so that tests run under testing/synctest.
package streaming
