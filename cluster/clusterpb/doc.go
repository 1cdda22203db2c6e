// Package clusterpb holds the generated protobuf code of the cluster service. See cluster.proto.
//
// This package is unsupported: any release may change, move or delete it.
package clusterpb
