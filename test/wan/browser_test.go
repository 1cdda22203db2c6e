//go:build linux

package wan

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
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

func (w *testNetwork) newBrowser() *browser {
	b := &browser{jobs: make(chan string)}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", func(rw http.ResponseWriter, _ *http.Request) { io.WriteString(rw, controlPage) })
	mux.HandleFunc("POST /next", b.serveNext)
	mux.HandleFunc("POST /result", b.serveResult)
	control := httptest.NewServer(mux)
	w.tb.Cleanup(control.Close)

	proxy, err := net.Listen("tcp", "127.0.0.1:0")
	w.check(err)
	w.tb.Cleanup(func() { proxy.Close() })
	go func() {
		for conn, err := proxy.Accept(); err == nil; conn, err = proxy.Accept() {
			go b.relay(w.tb.Context(), conn)
		}
	}()

	chromium := i2pd.NewProcess("chromium", w.path("chromium/log"))
	w.check(chromium.Launch(exec.Command("chromium", "--headless", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage",
		"--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync", "--disable-quic",
		"--disable-site-isolation-trials", "--remote-debugging-port=0", // the port keeps it running
		"--user-data-dir="+w.path("chromium/profile"), "--proxy-server="+proxy.Addr().String(), control.URL)))
	w.tb.Cleanup(func() {
		chromium.Kill()
		control.CloseClientConnections()
	})
	return b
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

// relay passes one request of the browser to its visitor's proxy.
func (b *browser) relay(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	request, err := http.ReadRequest(bufio.NewReader(conn))
	if err != nil {
		return
	}
	v, ok := b.visitors.Load(path.Dir(request.URL.Path))
	if !ok {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, wholePageTimeout)
	defer cancel()
	request = request.WithContext(ctx)
	request.RequestURI = ""
	request.Header.Del("Proxy-Connection")
	response, err := v.(*visitor).client.Transport.RoundTrip(request)
	if err != nil {
		io.WriteString(conn, "HTTP/1.1 502 Bad Gateway\r\nContent-Length: 0\r\n\r\n") // or the browser would retry
		return
	}
	defer response.Body.Close()
	response.Close = true
	_ = response.Write(conn) // the page reports missing parts
}

// newVisit returns the URL of the page for v, with an empty cache.
func (b *browser) newVisit(v *visitor, s *site) string {
	dir := pagePrefix + rand.Text()
	b.visitors.Store(dir, v)
	return s.url("%s/index.html", dir)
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
func warmCacheOf(router string) string  { return "whole page, warm cache, " + router }

// loadWholePages loads the page behind i2pd, and then behind Java I2P. The visitors already have a
// session with the site; other phases measure the first visit.
func (t *trial) loadWholePages() {
	t.timeout = wholePageTimeout
	t.loadWholePage(t.transferrers[0], i2pdRouter)
	t.loadWholePage(t.javaBrowser, javaRouter)
}

// loadWholePage loads the page with an empty cache, and then again.
func (t *trial) loadWholePage(v *visitor, router string) {
	t.fetchPage(v, unreported, kB)
	url := t.browser.newVisit(v, t.site)
	for _, kind := range []string{emptyCacheOf(router), warmCacheOf(router)} {
		ctx, cancel := context.WithTimeout(t.tb.Context(), t.timeout)
		took, err := t.browser.load(ctx, url)
		cancel()
		t.events.Printf("%s: %s: %s: %.2f s, error %v", t.site.name, v.name, kind, took, err)
		if err != nil {
			t.add(failedKind(kind), t.timeout.Seconds())
			return
		}
		t.add(kind, took)
	}
}
