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
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/test/i2pd"
)

// wholePageTimeout is how long a browser waits for the load event.
const wholePageTimeout = 90 * time.Second

// A browser is one headless Chromium that loads pages for all visitors, each in a frame. Starting one
// for each page would take more processor time than the network can spare. Each tab has its own proxy,
// so that tabs on the same site do not share their six connections.
type browser struct {
	events  *log.Logger
	jobs    chan string // URLs to load
	results sync.Map    // chan pageResult by URL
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
  frame.hidden = true; // layout and painting would make concurrent pages wait for each other
  frame.src = url;
  document.body.append(frame);
}
(async () => { for (;;) load(await (await fetch("/next", {method: "POST"})).text()); })();
</script>`

func (w *testNetwork) newBrowser() *browser {
	b := &browser{events: w.events, jobs: make(chan string)}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", func(rw http.ResponseWriter, _ *http.Request) { io.WriteString(rw, controlPage) })
	mux.HandleFunc("POST /next", b.serveNext)
	mux.HandleFunc("POST /result", b.serveResult)
	control := httptest.NewServer(mux)
	w.tb.Cleanup(control.Close)

	script := "data:application/x-ns-proxy-autoconfig;base64," + base64.StdEncoding.EncodeToString([]byte(proxyScript))
	chromium := i2pd.NewProcess("chromium", w.path("chromium/log"))
	w.check(chromium.Launch(exec.Command("chromium", "--headless", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage",
		"--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync", "--disable-quic",
		"--disable-site-isolation-trials", "--remote-debugging-port=0", // the port keeps it running
		"--user-data-dir="+w.path("chromium/profile"), "--proxy-pac-url="+script, control.URL)))
	w.tb.Cleanup(func() {
		chromium.Kill()
		control.CloseClientConnections()
	})
	return b
}

// proxyScript chooses the proxy by the port that begins a page's directory. Nothing listens on port 9.
const proxyScript = `function FindProxyForURL(url, host) {
  const found = /\/page\/(\d+)-/.exec(url);
  return "PROXY 127.0.0.1:" + (found ? found[1] : 9);
}`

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

// A tab is a page's directory, for which the browser's cache is empty at first, and a proxy that passes
// its requests to a visitor.
type tab struct {
	url   string
	close func() // aborts the open requests, and waits for them

	mu    sync.Mutex
	parts []part // the requests that have ended
}

// A part is the outcome of a request for one of a page's files.
type part struct {
	path       string
	begin, end time.Time
	status     int       // 0 if no response has arrived
	lastByte   time.Time // zero if nothing has arrived
	err        error
}

// newTab starts the proxy for a page.
func (b *browser) newTab(ctx context.Context, v *visitor, s *site, page string) (*tab, error) {
	proxy, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	var serving sync.WaitGroup
	t := &tab{url: s.url("%s%d-%s/%s", pagePrefix, proxy.Addr().(*net.TCPAddr).Port, rand.Text(), page)}
	t.close = func() {
		cancel()
		proxy.Close()
		serving.Wait()
	}
	serving.Go(func() {
		for conn, err := proxy.Accept(); err == nil; conn, err = proxy.Accept() {
			serving.Go(func() { b.serveProxy(ctx, conn, t, v) })
		}
	})
	return t, nil
}

// serveProxy passes the requests of a browser's connection to a visitor.
func (b *browser) serveProxy(ctx context.Context, conn net.Conn, t *tab, v *visitor) {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	requests := bufio.NewReader(conn)
	for keepAlive := true; keepAlive; {
		request, err := http.ReadRequest(requests)
		if err != nil {
			return
		}

		request.RequestURI = ""
		request.Header.Del("Proxy-Connection")
		p := part{path: request.URL.Path, begin: time.Now()}
		keepAlive = v.relay(request.WithContext(ctx), conn, &p)
		if p.err != nil && ctx.Err() != nil {
			p.err = ctx.Err()
		}
		p.end = time.Now()
		b.events.Printf("%s: %s in %.2f s, status %d, error %v", v.name, request.URL, p.end.Sub(p.begin).Seconds(), p.status, p.err)
		t.mu.Lock()
		t.parts = append(t.parts, p)
		t.mu.Unlock()
	}
}

// forward passes a response to the browser, and records its progress.
func (p *part) forward(response *http.Response, browser io.Writer) {
	p.status, p.lastByte = response.StatusCode, time.Now()
	response.Body = io.NopCloser(io.TeeReader(response.Body, p))
	p.err = response.Write(browser)
}

// Write records that more of the response has arrived.
func (p *part) Write(b []byte) (int, error) {
	p.lastByte = time.Now()
	return len(b), nil
}

// fail answers a request that got no response.
func (p *part) fail(err error, browser io.Writer) {
	p.err = err
	io.WriteString(browser, badGateway)
}

// relay forwards a request, and reports whether the browser's connection stays open. i2pd closes it.
func (v *visitor) relay(request *http.Request, browser io.Writer, p *part) (keepAlive bool) {
	if v.java != nil {
		return v.relayAsJava(request, browser, p)
	}
	response, err := v.client.Transport.RoundTrip(request)
	if err != nil {
		p.fail(err, browser)
		return false
	}
	defer response.Body.Close()

	response.Close = true
	p.forward(response, browser)
	return false
}

// relayAsJava behaves as the HTTP proxy of Java I2P 2.8. It keeps the browser's connection, opens a stream
// with "Connection: close" for each request, and is ready for the next only when that stream has ended.
func (v *visitor) relayAsJava(request *http.Request, browser io.Writer, p *part) (keepAlive bool) {
	stream, err := v.java.Dial(request.Context(), request.Host)
	if err != nil {
		p.fail(err, browser)
		return false
	}
	defer stream.Close()
	defer context.AfterFunc(request.Context(), func() { stream.Close() })()

	request.Close = true
	_ = request.Write(stream) // reading then fails too
	response, err := http.ReadResponse(bufio.NewReader(stream), request)
	if err != nil {
		p.fail(err, browser)
		return false
	}
	response.Close = response.ContentLength < 0 && response.TransferEncoding == nil
	p.forward(response, browser)
	if p.err != nil || response.Close {
		return false
	}

	_, err = io.Copy(io.Discard, stream)
	return err == nil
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
	t.loadInTab(v, plainPage, emptyCacheOf(router), warmCacheOf(router))
	if !t.site.control {
		t.loadInTab(v, portsPage, morePortsOf(router))
	}
}

// loadInTab loads a page in a new tab, once for each kind of sample. It stops at a failure, and then
// returns the page's requests.
func (t *trial) loadInTab(v *visitor, page string, kinds ...string) (parts []part, complete bool) {
	tab, err := t.browser.newTab(t.tb.Context(), v, t.site, page)
	if err != nil {
		t.tb.Error(err)
		return nil, false
	}
	complete = !slices.ContainsFunc(kinds, func(kind string) bool { return !t.timeLoad(v, kind, tab.url) })
	tab.close()
	return tab.parts, complete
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
