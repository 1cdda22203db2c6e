// Package simproxy implements an HTTP proxy into the embedded network, like a router's proxy into
// the real one. It lets ordinary programs reach a Destination there: by HTTP, or by CONNECT for
// other protocols.
//
//	server := &http.Server{Handler: simproxy.New(network.Remote().DialContext)}
//
// This package is unsupported: any release may change, move or delete it.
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
	"sync"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/relay"
)

// New returns a proxy that connects with dial. Each request uses its own stream. As with Java I2P and
// current i2pd, the site gets its b32 address as Host instead of the name that the visitor has typed.
func New(dial func(ctx context.Context, network, address string) (net.Conn, error)) http.Handler {
	pages := relay.GuardUpgrades(&httputil.ReverseProxy{
		Rewrite:      func(*httputil.ProxyRequest) {}, // a request to a proxy already has an absolute URL
		Transport:    transport(dial),
		ErrorLog:     log.New(io.Discard, "", 0),
		ErrorHandler: reportUnreachable,
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		isConnect := r.Method == http.MethodConnect
		isForProxy := isConnect || r.URL.Scheme == "http"
		switch {
		case !isForProxy || !strings.HasSuffix(r.URL.Hostname(), ".i2p"):
			http.Error(w, "this is a proxy: request http://<address>.b32.i2p/, as with curl -x", http.StatusBadRequest)
		case isConnect:
			transport(dial).connect(w, r)
		default:
			serveOrReset(pages, w, r)
		}
	})
}

// serveOrReset resets the client's connection if the response breaks off. net/http would close it normally,
// which in HTTP/1.0 marks a complete response.
func serveOrReset(pages http.Handler, w http.ResponseWriter, r *http.Request) {
	complete := false
	defer func() {
		if complete {
			return
		}
		if client, err := relay.Hijack(w, r); err == nil {
			client.Reset()
		}
	}()

	pages.ServeHTTP(w, r)
	complete = true
}

func reportUnreachable(w http.ResponseWriter, _ *http.Request, err error) {
	http.Error(w, fmt.Sprintf("cannot reach the site: %v", err), http.StatusBadGateway)
}

// A transport dials before it writes a request, since only the stream has the site's address.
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

	dialed := func(context.Context, string, string) (net.Conn, error) { return relay.Wrap(conn), nil }
	response, err := (&http.Transport{DialContext: dialed, DisableKeepAlives: true}).RoundTrip(r)
	if err != nil {
		conn.Close()
	}
	return response, err
}

// connect joins the client of a CONNECT request with a stream, until both have closed.
func (dial transport) connect(w http.ResponseWriter, r *http.Request) {
	// The server cancels the request's context if the client closes its side early, which a stream allows.
	conn, err := dial(context.WithoutCancel(r.Context()), "tcp", r.URL.Host)
	if err != nil {
		reportUnreachable(w, r, err)
		return
	}
	stream := relay.Guard(conn)
	defer stream.Close()

	client, err := relay.Hijack(w, r)
	if err != nil {
		reportUnreachable(w, r, err)
		return
	}
	defer client.Close()

	fmt.Fprint(client, "HTTP/1.1 200 Connection established\r\n\r\n")
	var upload sync.WaitGroup
	upload.Go(func() { forward(stream, client) })
	forward(client, stream)
	upload.Wait()
}

// forward copies one direction, and passes its end on. A failure resets each direction that is incomplete.
func forward(to, from *relay.Conn) {
	if _, err := io.Copy(to, from); err != nil {
		to.Close()
		from.Close()
		return
	}
	to.CloseWrite()
}

var _ http.RoundTripper = transport(nil)
