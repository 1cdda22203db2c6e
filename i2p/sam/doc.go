// Package sam speaks SAMv3, I2P's line protocol between programs and routers: one parser, one
// printer, one table of commands, a packet server and a packet client.
//
// A frontend runs a Server. Backends attach to the one Destination that the frontend hosts, with
// SESSION CREATE STYLE=RAW, and exchange packets of any I2CP protocol by RAW SEND and RAW RECEIVED:
//
//	server := sam.NewServer(sam.ServerConfig{Router: router})
//	go server.Serve(ctx, listener)
//	server.Deliver(packet) // for each packet from the router
//
// A backend has a PacketClient for each frontend:
//
//	client, err := sam.Dial(ctx, sam.ClientConfig{
//		Addr:     "127.0.0.1:7656",
//		ID:       "backend-1",
//		OnPacket: func(p sam.Packet) { ... },
//	})
//	err = client.Send(sam.Packet{Peer: peer, Protocol: 6, Data: data})
//
// A bridge for arbitrary programs, with STREAM and DATAGRAM sessions, is a separate server built on
// the same parser, printer and table. Control, Reader, Command, Kind, the Append functions and
// Refusef are exported for it.
//
// The package is neither a streaming stack nor a router: it moves packets. Its Server supports only
// RAW sessions.
//
// The formats are those of I2P's "SAM V3" specification, version 3.3. The Server differs from it:
//
//   - A session attaches to the Destination that is already hosted, so DESTINATION=TRANSIENT,
//     its public base64, its b32 address and its private keys all mean that one; a key of
//     another Destination is INVALID_KEY. Many sessions can attach together, and each receives every
//     packet that its LISTEN_PROTOCOL and LISTEN_PORT match, where SAM gives a packet to one.
//   - PROTOCOL and LISTEN_PROTOCOL may be 6, 17, 19 and 20, and 0 listens to all protocols,
//     streaming included.
//   - With SEND_STATUS=true at SESSION CREATE, an ID=n on RAW SEND is answered by
//     RAW STATUS ID=n RESULT=... (proposal 140, "Send Status").
//   - With SEND_DRAIN=true, SESSION DRAIN ACTIVE=true or false reports that the router is being
//     drained, or is no longer. SESSION STATUS then has REFUGE=true if the router is a standby,
//     through which nothing new should go.
//   - With SEND_LEASESETS=true, SESSION LEASESET PUBLISHED=n reports the date of the router's
//     LeaseSet: a peer accepts no older one than it has.
//   - With BACKEND=name, several sessions share the packets, and each packet goes to one.
//     SESSION WEIGHT, HEARD and BEGAN, and the FRONTEND and ID_KEY of SESSION STATUS, support
//     this. See docs/sam-extension.md.
//   - A session closes with SESSION STATUS RESULT=I2P_ERROR when its router goes down.
//   - DEST GENERATE generates Ed25519 keys by default.
//   - There is no UDP: PORT is refused.
package sam
