// Command proxy is a plugin that forwards visitors to an HTTP or TCP service on the host. Onelease
// starts it:
//
//	go build ./plugins/proxy/cmd/proxy
//	onelease simnet --plugin ./proxy --settings proxy.toml --allow-network
//
// It needs allow-network unless its target is a Unix socket.
// Started by hand, it prints its settings.
package main

import (
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/plugins/proxy"
)

func main() { backend.Serve(&proxy.Service{}) }
