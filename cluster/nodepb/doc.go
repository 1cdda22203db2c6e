// Package nodepb holds the generated protobuf code of the node list. See nodes.proto.
package nodepb
