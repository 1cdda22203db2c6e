// Package simproxy implements an HTTP proxy into the embedded network, like a router's proxy into
// the real one. It lets programs that only speak HTTP reach a Destination there.
//
//	server := &http.Server{Handler: simproxy.New(network.Remote().DialContext)}
package simproxy

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"strings"

	"github.com/onelease/onelease/i2p"
)

// New returns a proxy that connects with dial. Each request uses its own stream. As with Java I2P and
// current i2pd, the site gets its b32 address as Host instead of the name that the visitor has typed.
func New(dial func(ctx context.Context, network, address string) (net.Conn, error)) http.Handler {
	forward := &httputil.ReverseProxy{
		Rewrite:   func(*httputil.ProxyRequest) {}, // a request to a proxy already has an absolute URL
		Transport: transport(dial),
		ErrorLog:  log.New(io.Discard, "", 0),
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			http.Error(w, fmt.Sprintf("cannot reach the site: %v", err), http.StatusBadGateway)
		},
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Method == http.MethodConnect:
			http.Error(w, "this proxy is for http:// only", http.StatusMethodNotAllowed)
		case r.URL.Scheme != "http" || !strings.HasSuffix(r.URL.Hostname(), ".i2p"):
			http.Error(w, "this is a proxy: request http://<address>.b32.i2p/, as with curl -x", http.StatusBadRequest)
		default:
			forward.ServeHTTP(w, r)
		}
	})
}

// A transport dials before it writes a request, since only the stream tells the site's address.
type transport func(ctx context.Context, network, address string) (net.Conn, error)

func (dial transport) RoundTrip(r *http.Request) (*http.Response, error) {
	name := r.URL.Hostname()
	conn, err := dial(r.Context(), "tcp", net.JoinHostPort(name, cmp.Or(r.URL.Port(), "80")))
	if err != nil {
		return nil, err
	}
	if site, ok := conn.RemoteAddr().(*i2p.Addr); ok && !strings.HasSuffix(name, ".b32.i2p") {
		r = r.Clone(r.Context())
		r.Host = site.Hash.Base32() + strings.TrimPrefix(r.URL.Host, name)
	}

	dialed := func(context.Context, string, string) (net.Conn, error) { return conn, nil }
	response, err := (&http.Transport{DialContext: dialed, DisableKeepAlives: true}).RoundTrip(r)
	if err != nil {
		conn.Close()
	}
	return response, err
}

var _ http.RoundTripper = transport(nil)
