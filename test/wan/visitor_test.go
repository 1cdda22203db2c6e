//go:build linux

package wan

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"

	"github.com/onelease/onelease/test/i2pd/samclient"
	"github.com/onelease/onelease/test/javai2p"
	"github.com/onelease/onelease/test/wan/netem"
)

// A visitor has its own Destination, and opens a stream for each request.
type visitor struct {
	name   string
	client *http.Client
	java   *javai2p.Visitor // set if a browser can use it; see relayAsJava
}

// newProxies starts an i2pd with n HTTP proxies. They do not publish their LeaseSets.
func (w *testNetwork) newProxies(name string, n int) []*visitor {
	router, visitors := w.newProxyRouter(name, n)
	w.check(router.start())
	return visitors
}

// newProxyRouter prepares the i2pd of newProxies. Its proxies have new Destinations at each start.
func (w *testNetwork) newProxyRouter(name string, n int) (router *node, visitors []*visitor) {
	return w.newProxyRouterOn(w.newHost(edgeLink), name, n)
}

func (w *testNetwork) newProxyRouterOn(host *netem.Namespace, name string, n int, args ...string) (router *node, visitors []*visitor) {
	var conf strings.Builder
	for i := range n {
		port := 4400 + i
		fmt.Fprintf(&conf, "[proxy%d]\ntype = httpproxy\nport = %d\nkeys = transient-%[1]d\n", i, port)
		visitors = append(visitors, &visitor{name: fmt.Sprint(name, i), client: &http.Client{Transport: &http.Transport{
			DisableKeepAlives: true,
			Proxy:             http.ProxyURL(&url.URL{Scheme: "http", Host: fmt.Sprint("127.0.0.1:", port)}),
			DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
				conn, err := host.Dial(ctx, addr)
				if err != nil {
					return nil, err
				}
				// Without this an aborted upload would continue from the socket's buffer.
				return conn, conn.(*net.TCPConn).SetLinger(0)
			},
		}}})
	}
	return w.newTunnels(name, host, conf.String(), args...), visitors
}

// newJavaRouter starts Java I2P in the test's own namespace, where package javai2p can reach it.
func (w *testNetwork) newJavaRouter() *javai2p.Router {
	host, err := w.net.AddSelf(edgeLink)
	w.check(err)
	return javai2p.Start(w.tb, w, javai2p.Config{Addrs: []netip.Addr{host.Addr}})[0]
}

// newJavaVisitor starts a visitor with its own tunnels. All of them share one router.
func (w *testNetwork) newJavaVisitor(hops int) *visitor {
	if w.java == nil {
		w.java = w.newJavaRouter()
	}
	java := w.java.OpenVisitor(w.tb, javai2p.VisitorOptions{Hops: hops})
	return &visitor{name: javaRouter, client: java.HTTPClient(), java: java}
}

// newOneleaseVisitor starts a client of "onelease sam" on an Onelease router.
func (w *testNetwork) newOneleaseVisitor() *visitor {
	const samAddr = "127.0.0.1:7656"
	ctx, cancel := context.WithTimeout(w.tb.Context(), startTimeout)
	defer cancel()
	router := w.newOneleaseRouter("sam-router", w.program)
	w.check(router.start())
	w.check(w.awaitAccessFile(ctx, router))
	bridge := w.newOnelease("sam", router.host, w.program, "sam", "--listen", samAddr, "--udp", "none", "--router", "a="+w.accessFile(router))
	w.check(bridge.start())
	var session *samclient.Streams
	open := func() (err error) {
		session, err = samclient.OpenStreams(ctx, samAddr, samclient.Options{})
		return err
	}
	w.check(bridge.Await(ctx, "open a session", func() error { return bridge.host.Do(open) }))
	w.tb.Cleanup(func() { session.Close() })
	return &visitor{name: "Onelease", client: &http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, addr string) (conn net.Conn, err error) {
			err = bridge.host.Do(func() error {
				conn, err = session.Dial(ctx, strings.TrimSuffix(addr, ":80"))
				return err
			})
			return conn, err
		},
	}}}
}
