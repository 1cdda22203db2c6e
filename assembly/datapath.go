package assembly

import (
	"context"

	"github.com/onelease/onelease/backend/dispatch"
	"github.com/onelease/onelease/cluster/controlpb"
)

// A dataPath connects a Site's backends to one kind of router. It is a *stockPath or an *oneleasePath.
//
// To start, a Site calls open, starts its backends, and calls start. To stop, it calls leave, stops
// the backends, and calls close. It also calls leave and close after a failed start.
type dataPath interface {
	// open connects to the routers, and completes Spec.Backend.
	open() error
	start() error
	// leave sends new visitors to the other backends of a Cluster.
	leave()
	close() error

	// newPort returns the Port to use as a backend's host.Config.Owner, or nil if this kind of
	// router needs none. attachPort connects a non-nil Port.
	newPort(Backend) *dispatch.Port
	attachPort(*dispatch.Port) error

	addRouter(Router) error
	// removeRouter is called after the router's frontend has stopped.
	removeRouter(name string) error
	// shareRouter returns a Router with which another Destination in this process can use the same
	// router.
	shareRouter(Router) Router

	publish()
	handOver()
	// drain and leader are used only if the leading balancer is not in this process.
	drain(name string, on bool) error
	leader() *controlpb.Status

	// awaitRouter waits until the Destination can dial. awaitReady waits until visitors can find
	// the Destination.
	awaitRouter(context.Context) error
	awaitReady(context.Context) error
	// atPublisher reports whether a publishing router has the LeaseSet.
	atPublisher() bool
	// status returns Status.Own, and dropCounts the number of dropped messages by reason. Both are
	// nil on stock routers.
	status() *OwnStatus
	dropCounts() map[string]uint64
}
