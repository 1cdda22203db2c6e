// Package clusterpb holds the generated protobuf code of the cluster service. See cluster.proto.
package clusterpb
