package backend

import (
	"net/http"
	"time"
)

// clientIdleTimeout is how long a client keeps an unused connection, as in http.DefaultTransport.
const clientIdleTimeout = 90 * time.Second

// HTTPClient returns a client that makes its requests through I2P, from node's Destination. The host of a URL is
// any name that [Node.DialContext] accepts, such as a b32 address. The other site sees node's address as its visitor.
//
// The client reaches nothing outside I2P, even after a redirect. It never asks the DNS, and ignores HTTP_PROXY
// and similar variables. A plugin therefore needs no allow-network for it.
//
// Each call returns a new client with its own connections, so keep one for many requests. As with
// http.DefaultClient, a response may take any time: set Timeout, or give the request a context.
func HTTPClient(node Node) *http.Client {
	return &http.Client{Transport: &http.Transport{
		DialContext:     node.DialContext,
		IdleConnTimeout: clientIdleTimeout,
	}}
}
