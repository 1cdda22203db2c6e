// Package nodepb holds the generated protobuf code of the node list. See nodes.proto.
//
// This package is unsupported: any release may change, move or delete it.
package nodepb
