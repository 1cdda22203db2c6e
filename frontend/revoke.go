package frontend

import (
	"crypto/tls"
	"net"
)

// Guard returns a listener and a TLS configuration that must be used together. They refuse and
// disconnect the nodes that an operator has removed from the cluster. Config.SAM is already
// guarded.
func (f *Frontend) Guard(ln net.Listener, config *tls.Config) (net.Listener, *tls.Config) {
	return f.revoked.Guard(ln, config)
}
