//go:build linux

package wan

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path"
	"sync"
	"time"

	"github.com/onelease/onelease/test/i2pd"
)

// wholePageTimeout is how long a browser waits for the load event.
const wholePageTimeout = 90 * time.Second

// A browser is one headless Chromium that loads pages for all visitors, each in a frame. Starting one
// for each page would take more processor time than the network can spare. Its proxy passes each
// connection to the visitor that the page's path names, and refuses all others.
type browser struct {
	events   *log.Logger
	jobs     chan string // URLs to load
	visitors sync.Map    // *visitor by the directory of its page
	results  sync.Map    // chan pageResult by URL
}

// A pageResult is the report of a page that has loaded. It is zero for an error page.
type pageResult struct {
	Seconds float64
	Parts   int
}

// controlPage loads each URL from /next in a frame, and posts what the frame reports.
const controlPage = `<!doctype html><body><script>
function load(url) {
  const frame = document.createElement("iframe");
  let result = {};
  const listen = event => { if (event.source === frame.contentWindow) result = event.data; };
  addEventListener("message", listen);
  frame.onload = () => setTimeout(() => {
    removeEventListener("message", listen);
    frame.remove();
    fetch("/result?" + url, {method: "POST", body: JSON.stringify(result)});
  }, 300);
  frame.src = url;
  document.body.append(frame);
}
(async () => { for (;;) load(await (await fetch("/next", {method: "POST"})).text()); })();
</script>`

func (w *testNetwork) newBrowser(sites []*site) *browser {
	b := &browser{events: w.events, jobs: make(chan string)}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", func(rw http.ResponseWriter, _ *http.Request) { io.WriteString(rw, controlPage) })
	mux.HandleFunc("POST /next", b.serveNext)
	mux.HandleFunc("POST /result", b.serveResult)
	control := httptest.NewServer(mux)
	w.tb.Cleanup(control.Close)

	chromium := i2pd.NewProcess("chromium", w.path("chromium/log"))
	w.check(chromium.Launch(exec.Command("chromium", "--headless", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage",
		"--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync", "--disable-quic",
		"--disable-site-isolation-trials", "--remote-debugging-port=0", // the port keeps it running
		"--user-data-dir="+w.path("chromium/profile"), "--proxy-pac-url="+b.startProxies(w, sites), control.URL)))
	w.tb.Cleanup(func() {
		chromium.Kill()
		control.CloseClientConnections()
	})
	return b
}

// startProxies returns the URL of a proxy configuration. Each site has its own proxy, because Chromium
// opens at most 32 connections to one.
func (b *browser) startProxies(w *testNetwork, sites []*site) string {
	script := "function FindProxyForURL(url, host) {"
	for _, s := range sites {
		script += fmt.Sprintf(`if (host == %q) return "PROXY %s";`, s.b32, b.startProxy(w))
	}
	script += fmt.Sprintf(`return "PROXY %s"; }`, b.startProxy(w))
	return "data:application/x-ns-proxy-autoconfig;base64," + base64.StdEncoding.EncodeToString([]byte(script))
}

func (b *browser) startProxy(w *testNetwork) net.Addr {
	proxy, err := net.Listen("tcp", "127.0.0.1:0")
	w.check(err)
	w.tb.Cleanup(func() { proxy.Close() })
	go func() {
		for conn, err := proxy.Accept(); err == nil; conn, err = proxy.Accept() {
			go b.serveProxy(w.tb.Context(), conn)
		}
	}()
	return proxy.Addr()
}

func (b *browser) serveNext(w http.ResponseWriter, r *http.Request) {
	select {
	case url := <-b.jobs:
		io.WriteString(w, url)
	case <-r.Context().Done():
	}
}

func (b *browser) serveResult(_ http.ResponseWriter, r *http.Request) {
	var result pageResult
	_ = json.NewDecoder(r.Body).Decode(&result) // a zero result is a failure
	if done, ok := b.results.LoadAndDelete(r.URL.RawQuery); ok {
		done.(chan pageResult) <- result
	}
}

// badGateway is the response to a request that has failed. Without one the browser would retry.
const badGateway = "HTTP/1.1 502 Bad Gateway\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"

// serveProxy passes the requests of a browser's connection to their visitors.
func (b *browser) serveProxy(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	requests := bufio.NewReader(conn)
	for keepAlive := true; keepAlive; {
		request, err := http.ReadRequest(requests)
		if err != nil {
			return
		}
		v, ok := b.visitors.Load(path.Dir(request.URL.Path))
		if !ok {
			return
		}

		request.RequestURI = ""
		request.Header.Del("Proxy-Connection")
		ctx, cancel := context.WithTimeout(ctx, wholePageTimeout)
		begin := time.Now()
		keepAlive = v.(*visitor).relay(request.WithContext(ctx), conn)
		cancel()
		b.events.Printf("%s: %s in %.2f s", v.(*visitor).name, request.URL, time.Since(begin).Seconds())
	}
}

// relay forwards a request, and reports whether the browser's connection stays open. i2pd closes it.
func (v *visitor) relay(request *http.Request, browser io.Writer) (keepAlive bool) {
	if v.java != nil {
		return v.relayAsJava(request, browser)
	}
	response, err := v.client.Transport.RoundTrip(request)
	if err != nil {
		io.WriteString(browser, badGateway)
		return false
	}
	defer response.Body.Close()

	response.Close = true
	_ = response.Write(browser) // the page reports missing parts
	return false
}

// relayAsJava behaves as the HTTP proxy of Java I2P 2.8. It keeps the browser's connection, opens a stream
// with "Connection: close" for each request, and is ready for the next only when that stream has ended.
func (v *visitor) relayAsJava(request *http.Request, browser io.Writer) (keepAlive bool) {
	stream, err := v.java.Dial(request.Context(), request.Host)
	if err != nil {
		io.WriteString(browser, badGateway)
		return false
	}
	defer stream.Close()
	defer context.AfterFunc(request.Context(), func() { stream.Close() })()

	request.Close = true
	_ = request.Write(stream) // reading then fails too
	response, err := http.ReadResponse(bufio.NewReader(stream), request)
	if err != nil {
		io.WriteString(browser, badGateway)
		return false
	}
	response.Close = response.ContentLength < 0 && response.TransferEncoding == nil
	if response.Write(browser) != nil || response.Close {
		return false
	}

	_, err = io.Copy(io.Discard, stream)
	return err == nil
}

// newVisit returns the URL of a page for v, with an empty cache.
func (b *browser) newVisit(v *visitor, s *site, page string) string {
	dir := pagePrefix + rand.Text()
	b.visitors.Store(dir, v)
	return s.url("%s/%s", dir, page)
}

// load returns the seconds from the request until the page's load event.
func (b *browser) load(ctx context.Context, url string) (float64, error) {
	done := make(chan pageResult, 1)
	b.results.Store(url, done)
	select {
	case b.jobs <- url:
	case <-ctx.Done():
		return 0, errors.New("the browser has not started")
	}
	select {
	case result := <-done:
		if result.Parts != pageParts {
			return 0, fmt.Errorf("%d of %d parts arrived", result.Parts, pageParts)
		}
		return result.Seconds, nil
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

// Kinds of router behind a browser.
const (
	i2pdRouter = "i2pd"
	javaRouter = "Java I2P"
)

func emptyCacheOf(router string) string { return "whole page, empty cache, " + router }
func morePortsOf(router string) string  { return "whole page, images on further ports, " + router }
func warmCacheOf(router string) string  { return "whole page, warm cache, " + router }

// loadWholePages loads the page behind i2pd, and then behind Java I2P. The visitors already have a
// session with the site; other phases measure the first visit.
func (t *trial) loadWholePages() {
	t.timeout = wholePageTimeout
	t.loadWholePage(t.transferrers[0], i2pdRouter)
	t.loadWholePage(t.javaBrowser, javaRouter)
}

// loadWholePage loads the page with an empty cache, then again, and then with its images on further
// ports. A server tunnel has one port, so it does not take part in the last.
func (t *trial) loadWholePage(v *visitor, router string) {
	t.fetchPage(v, unreported, kB)
	url := t.browser.newVisit(v, t.site, plainPage)
	if t.timeLoad(v, emptyCacheOf(router), url) {
		t.timeLoad(v, warmCacheOf(router), url)
	}
	if !t.site.control {
		t.timeLoad(v, morePortsOf(router), t.browser.newVisit(v, t.site, portsPage))
	}
}

// readingTime is the pause after a page, in which its streams end.
const readingTime = 3 * time.Second

// timeLoad records the time of a page, and reports whether all of it has arrived.
func (t *trial) timeLoad(v *visitor, kind, url string) bool {
	ctx, cancel := context.WithTimeout(t.tb.Context(), t.timeout)
	defer cancel()
	took, err := t.browser.load(ctx, url)
	t.events.Printf("%s: %s: %s: %.2f s, error %v", t.site.name, v.name, kind, took, err)
	if err != nil {
		t.add(failedKind(kind), t.timeout.Seconds())
		return false
	}

	t.add(kind, took)
	time.Sleep(readingTime)
	return true
}
