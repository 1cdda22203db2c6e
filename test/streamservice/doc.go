// Package streamservice is a service for tests. It sends and receives seeded pseudorandom data over
// any net.Conn, so that both ends can verify every byte and measure when it arrived. It runs the
// same way behind a Onelease Destination and behind a stock router's own streaming, so that they
// can be compared.
//
//	server := streamservice.NewServer()
//	go server.Serve(listener)
//	...
//	var meter streamservice.Meter
//	err := streamservice.Get(conn, streamservice.Transfer{Size: 20 << 20, Seed: 1}, &meter)
//	fmt.Println(meter.Report().Gap)
//
// A connection carries a sequence of one-line requests:
//
//	get SIZE SEED RATE    the server sends SIZE bytes at RATE per second (0: unlimited)
//	last SIZE SEED RATE   like get, and then the server closes the connection
//	put SIZE SEED         SIZE bytes follow; the server replies "ok" or an error
//	echo                  the server echoes all further data
package streamservice
