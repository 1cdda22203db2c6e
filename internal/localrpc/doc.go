// Package localrpc calls a gRPC service in the same process without a network connection. The
// generated client and server are used unchanged, messages are encoded and decoded between them,
// and errors are converted to a status. There is no HTTP/2, and metadata and interceptors are not
// supported.
//
//	conn := localrpc.New(&controlpb.Control_ServiceDesc, balancer.Control())
//	client := controlpb.NewControlClient(conn)
//	...
//	conn.Close()
//
// It suits processes that host many services with few clients each: a stream costs one goroutine
// and a few hundred bytes, compared with eight goroutines and 100 KiB for HTTP/2.
package localrpc
