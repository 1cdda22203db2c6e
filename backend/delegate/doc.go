// Package delegate gives a backend transient keys, so that it never holds the Destination's signing
// key. The balancers issue a time-limited delegation for each key ("Offline Signatures", I2P
// proposal 123), and the key is replaced long before that expires.
//
//	client, err := delegate.New(delegate.Config{
//		Name:      "web-1",
//		Balancers: []string{"10.0.0.1:7660", "10.0.0.2:7660"},
//		TLS:       mutual,
//	})
//	go client.Run(ctx)
//	h, err := host.NewHost(host.Config{Credentials: client, Frontends: frontends})
//
// A transient key is generated locally, and its private half never leaves the process. While no
// balancer is reachable, the backend uses its current delegation until it expires. A stolen key
// also works until then: a delegation cannot be revoked.
//
// This package is separate from package backend, which does not connect to balancers. It neither
// signs nor sends anything for the Destination.
//
// This package is unsupported: any release may change, move or delete it.
package delegate
