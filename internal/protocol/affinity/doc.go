// Package affinity says which of several backends of one Destination a packet belongs to. All
// frontends come to the same answer without asking each other. The package moves no packets:
// package sam does, and package backend makes the stream IDs.
//
// A backend has a name, and 16 bits of its hash, the tag, are in every stream ID that the
// backend chooses. Without the key of the IDs they look random:
//
//	ids, err := affinity.NewIDs(key)
//	id := ids.Join(affinity.Tag("web-1"), random) // at the backend
//	tag := ids.Tag(id)                            // at any frontend
//
// A packet that belongs to no stream yet goes by its sender:
//
//	a := affinity.Of(protocol, fromPort, toPort, data)
//	score := affinity.Score(a.Key(), tag, weight) // the backend with the highest score gets it
package affinity
