// Package controlpb is generated from control.proto: the service through which frontends and backends reach the
// leading balancer. Balancer.Register adds it to a gRPC server.
package controlpb
