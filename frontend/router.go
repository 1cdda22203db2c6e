package frontend

import (
	"context"
	"net"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/i2p"
)

// A router is the part of a Frontend that depends on the kind of router. driver.go has the one for Onelease
// routers, and stock.go the one for stock routers. New chooses between them.
type router interface {
	// Run keeps the Destination's session on the router until ctx is canceled.
	Run(ctx context.Context)
	// Close is called after Run has returned and the stream to the leader has closed.
	Close()
	// ServeBackend serves an authenticated connection until it closes or ctx is canceled.
	ServeBackend(ctx context.Context, conn net.Conn)

	// Hello and Heartbeat add the router's fields to those messages.
	Hello(*controlpb.Hello)
	Heartbeat(*controlpb.Heartbeat)
	// Welcome is called for each new leader, with its stream ID key. leave is called when that leader is lost.
	Welcome(dest i2p.Destination, idKey []byte) (leave func())
	// Handle handles a message from the leader, and reports whether it knows that kind of message.
	Handle(*controlpb.BalancerMessage) bool
	// Pending returns the messages that are due for the leader, apart from replies.
	Pending() []*controlpb.FrontendMessage

	// Describe fills in the router's fields of a Status.
	Describe(*Status)
	// Report describes the router for the cluster's node list.
	Report() *nodepb.Report
}
