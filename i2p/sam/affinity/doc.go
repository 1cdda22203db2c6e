// Package affinity determines which of a Destination's backends a packet belongs to. All frontends
// reach the same result without coordination. Package sam forwards the packets, and package backend
// generates the stream IDs.
//
// Every stream ID that a backend chooses contains its tag, which is 16 bits of the hash of its
// name. Without the key, the IDs look random:
//
//	ids, err := affinity.NewIDs(key)
//	id := ids.Join(affinity.Tag("web-1"), random) // at the backend
//	tag := ids.Tag(id)                            // at any frontend
//
// A packet that does not belong to a stream yet is routed by its sender:
//
//	a := affinity.Of(protocol, fromPort, toPort, data)
//	score := affinity.Score(a.Key(), tag, weight) // the backend with the highest score gets it
//
// This package is unsupported: any release may change, move or delete it.
package affinity
