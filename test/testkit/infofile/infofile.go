// Package infofile reads the router.info of a running i2pd or Java I2P, which both rewrite that file in place.
package infofile

import (
	"os"
	"time"

	"github.com/onelease/onelease/i2p"
)

const (
	rewriteTimeout = 10 * time.Second
	pollInterval   = 20 * time.Millisecond
)

// Read is like os.ReadFile, but first waits a while for the file to hold a whole RouterInfo.
func Read(path string) ([]byte, error) {
	deadline := time.Now().Add(rewriteTimeout)
	for {
		content, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		if _, err := i2p.ParseRouterInfo(content); err == nil || time.Now().After(deadline) {
			return content, nil
		}
		time.Sleep(pollInterval)
	}
}
