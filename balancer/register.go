package balancer

import (
	"google.golang.org/grpc"

	"github.com/onelease/onelease/cluster/controlpb"
)

// Register adds the control service to a gRPC server, at which frontends and backends reach b.
func (b *Balancer) Register(server grpc.ServiceRegistrar) {
	controlpb.RegisterControlServer(server, b.Control())
}
