// Package samclient is a visitor for tests: an ordinary SAM client of any router that exchanges
// signed, repliable datagrams or opens streams. It shares no code with the project's own SAM and
// datagram packages, so a test that uses it shows that they interoperate with an independent
// implementation. It is not for production: it has no retries, and no options of its own.
//
//	remote, err := samclient.Open(ctx, router.SAMAddr(), samclient.Options{})
//	err = remote.Send(destination, []byte("ping"))
//	reply := <-remote.Datagrams()
//
//	streams, err := samclient.OpenStreams(ctx, router.SAMAddr(), samclient.Options{})
//	conn, err := streams.Dial(ctx, destination)
//
// It speaks SAM 3.1 as stock i2pd implements it. With STYLE=DATAGRAM (or RAW), it receives on a
// local UDP port, and sends through the bridge's UDP port, which by default is the TCP port minus
// one. OpenDirect uses the control connection for both.
//
// eyedeekay/sam3 cannot serve this purpose, because the project itself uses it. (Its v0.33.8 also
// sends no HOST for forwarding, without which i2pd does not forward, and accepts datagrams from any
// sender, because its sender check compares 4-byte with 16-byte IP addresses.)
package samclient
