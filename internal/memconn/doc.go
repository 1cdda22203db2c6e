// Package memconn implements in-memory connections that behave like sockets: they are buffered,
// support deadlines and can be reset. It is meant for components in one process and for tests. A
// Conn blocks only on condition variables, so it works under testing/synctest.
//
//	listener := memconn.Listen("balancer-1")
//	go server.Serve(listener)
//	conn, err := listener.Dial(ctx)
//
// Pair creates both ends of a connection without a listener.
package memconn
