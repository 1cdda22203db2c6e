// Package pluginwire implements the protocol of a plugin's data socket: the frames of
// docs/plugin-protocol.md, and on top of them a net.Conn for streams (Conn) and a net.PacketConn
// for datagram ports (PacketConn). Both ends use the same types. The package is independent of
// services, processes and gRPC.
//
// The plugin connects to the socket:
//
//	conn, err := pluginwire.DialStream(ctx, socket, token, "name.i2p:80")
//
// The host handles each connection that its listener accepts:
//
//	preface, err := pluginwire.ReadPreface(raw)
//	conn := pluginwire.NewConn(raw)
//	address, timeout, err := conn.ReadDial()
//	err = conn.Begin(local, remote) // or conn.Refuse(err)
//
// This package is unsupported: any release may change, move or delete it.
package pluginwire
