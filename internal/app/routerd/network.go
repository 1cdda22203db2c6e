package routerd

import "github.com/onelease/onelease/i2p/router"

// ReadNetwork is router.ReadNetwork.
func ReadNetwork(path string) (*router.Network, error) { return router.ReadNetwork(path) }
