package frontend

import (
	"crypto/tls"
	"net"
)

// Guard returns a listener and a TLS configuration, to be used together, that refuse and disconnect the
// nodes which an operator has removed from the cluster. Config.SAM is guarded already.
func (f *Frontend) Guard(ln net.Listener, config *tls.Config) (net.Listener, *tls.Config) {
	return f.revoked.Guard(ln, config)
}
