// Package i2p implements the common structures of I2P: Destinations, hashes, keys, option mappings,
// leases, LeaseSets and RouterInfos, each with functions that encode and parse it.
//
// It does no I/O except for key files, and is independent of routers, higher protocols and the rest
// of Onelease.
//
//	keys, err := i2p.ReadKeyFile("site.dat") // or GenerateKeys and WriteKeyFile
//	fmt.Println(keys.Destination.Base32())   // ….b32.i2p
//	ls := &i2p.LeaseSet2{Destination: keys.Destination, ...}
//	signed, err := ls.Sign(keys)             // bytes for CreateLeaseSet2
//
// The formats are those of I2P's "Common structures" specification, to which the section names in
// comments refer.
package i2p
