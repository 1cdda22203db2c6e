package oneleaserouters

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/internal/syncs"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/javai2p"
	"github.com/onelease/onelease/test/testkit"
)

// This file has the visitors of TestDownloadsContinue.

// visitorsPerRouter makes it all but certain that the cluster gives each machine one of a router's visitors.
const visitorsPerRouter = 24

// clientProxy is an HTTP proxy in i2pd's tunnels.conf, given its port.
const clientProxy = `[proxy%[1]d]
type = httpproxy
port = %[1]d
keys = transient-%[1]d
inbound.length = 1
outbound.length = 1
inbound.quantity = 2
outbound.quantity = 2
`

// javaHomeSettings keeps the machines' tunnels off the slow line. The router must keep testing its own tunnels,
// since i2pd 2.59 deletes one that has carried nothing in its first two minutes.
const javaHomeSettings = `router.maxParticipatingTunnels=0
i2np.udp.enable=false
`

// A home is a namespace with a router and its visitors, behind a line whose speed the test sets.
// The router uses only NTCP2.
type home struct {
	t       testing.TB
	name    string
	number  int
	ns      i2pd.Namespace
	addr    netip.Addr
	clients []*http.Client // each has its own Destination
	rate    int            // of the line; 0 is unlimited
}

func (w *testNetwork) newHome(name string, number int) *home {
	h := &home{t: w.t, name: name, number: number, ns: i2pd.NewNamespace(w.t), addr: i2pd.NewAddr(w.t)}
	connect(w.t, h.ns, number, h.addr)
	return h
}

// Do calls f in the home's namespace.
func (h *home) Do(f func() error) (err error) {
	h.ns.Do(h.t, func() { err = f() })
	return err
}

func (h *home) dial(ctx context.Context, network, addr string) (conn net.Conn, err error) {
	err = h.Do(func() error {
		conn, err = new(net.Dialer).DialContext(ctx, network, addr)
		return err
	})
	return conn, err
}

// limit sets the speed of the line to the home, in bytes per second.
func (h *home) limit(rate int) {
	if rate == h.rate {
		return
	}
	h.rate = rate
	i2pd.Namespace(0).Shell(h.t, "tc qdisc replace dev machine%d root tbf rate %dbps burst 32k latency 300ms", h.number, rate)
}

// startI2pdHome starts an i2pd whose visitors use HTTP proxies.
func (w *testNetwork) startI2pdHome(number int) *home {
	t, h := w.t, w.newHome("i2pd", number)
	var tunnels strings.Builder
	for i := range visitorsPerRouter {
		port := 4400 + i
		fmt.Fprintf(&tunnels, clientProxy, port)
		proxy := &url.URL{Scheme: "http", Host: fmt.Sprint("127.0.0.1:", port)}
		transport := &http.Transport{Proxy: http.ProxyURL(proxy), DialContext: h.dial, DisableKeepAlives: true}
		h.clients = append(h.clients, &http.Client{Transport: transport})
	}

	router := i2pd.NewRouter(t, i2pd.RouterConfig{Version: i2pd.Newest, Dir: t.TempDir(), Addr: h.addr, NoTransit: true, Args: []string{"--ssu2.enabled=false"}})
	testkit.Check(t, h.Do(func() error {
		_, err := router.MakeIdentity(t.Context())
		return err
	}))
	testkit.Check(t, router.Learn(testkit.Must(w.net.RouterInfos())))
	testkit.WriteFile(t, filepath.Join(router.Dir(), "tunnels.conf"), tunnels.String(), 0o600)
	testkit.Check(t, router.StartIn(h.ns))
	t.Cleanup(func() {
		if t.Failed() {
			lines, _ := router.Log(60) // the test has failed already
			t.Logf("last warnings of the visitors' i2pd:\n%s", strings.Join(lines, "\n"))
		}
	})
	return h
}

func (w *testNetwork) startJavaHome(number int) *home {
	h := w.newHome("Java I2P", number)
	cfg := javai2p.Config{
		Addrs:    []netip.Addr{h.addr},
		Hosts:    []javai2p.Namespace{h},
		Settings: javaHomeSettings,
	}
	router := javai2p.Start(w.t, w.net, cfg)[0]
	for _, v := range router.OpenVisitors(w.t, visitorsPerRouter, javai2p.VisitorOptions{}) {
		h.clients = append(h.clients, v.HTTPClient())
	}
	return h
}

// visitorOf returns a visitor for whom the page at that URL is the machine's name.
func (h *home) visitorOf(m *fileMachine, page string) (client *http.Client) {
	h.t.Helper()
	tried := 0
	testkit.Within(h.t, 3*time.Minute, fmt.Sprintf("%s serves a visitor on %s", m.name, h.name), func() bool {
		visitor := tried % len(h.clients)
		client = h.clients[visitor]
		tried++

		text, err := textOfPage(h.t.Context(), client, page)
		if err != nil {
			h.t.Logf("%s: visitor %d on %s: %v", time.Now().Format(time.TimeOnly), visitor, h.name, err)
		}
		return text == m.name
	})
	return client
}

func textOfPage(ctx context.Context, client *http.Client, url string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, pageTimeout)
	defer cancel()
	response, err := client.Do(testkit.Must(http.NewRequestWithContext(ctx, http.MethodGet, url, nil)))
	if err != nil {
		return "", err
	}
	defer response.Body.Close()

	text, err := io.ReadAll(response.Body)
	return string(text), err
}

var errWrongBytes = errors.New("received other bytes than those of the file")

var commonContent = sync.OnceValue(func() []byte { return randomContent(fileSize) })

// A fileDownload is one request on one connection. It compares the bytes as they arrive.
type fileDownload struct {
	name string
	home *home
	want []byte
	done chan struct{} // closed when err is set
	err  error

	mu       sync.Mutex
	received int
	lastData time.Time
	pause    time.Duration // the longest since takePause
}

// startDownload requests a file with the given content, from an offset on. Unless that is 0, the request has a range.
func (h *home) startDownload(name string, client *http.Client, url string, content []byte, offset int) *fileDownload {
	d := &fileDownload{
		name:     name,
		home:     h,
		want:     content[offset:],
		done:     make(chan struct{}),
		lastData: time.Now(),
	}

	request := testkit.Must(http.NewRequestWithContext(h.t.Context(), http.MethodGet, url, nil))
	wantStatus := http.StatusOK
	if offset > 0 {
		request.Header.Set("Range", fmt.Sprintf("bytes=%d-", offset))
		wantStatus = http.StatusPartialContent
		d.name += ", with a range"
	}

	go func() {
		defer close(d.done)
		d.err = d.fetch(client, request, wantStatus)
	}()
	return d
}

func (d *fileDownload) fetch(client *http.Client, request *http.Request, wantStatus int) error {
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != wantStatus || response.ContentLength != int64(len(d.want)) {
		return fmt.Errorf("response with status %d and %d bytes, want %d and %d", response.StatusCode, response.ContentLength, wantStatus, len(d.want))
	}

	_, err = io.Copy(d, response.Body)
	return err
}

// Write compares the next bytes with the file's.
func (d *fileDownload) Write(data []byte) (int, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !bytes.HasPrefix(d.want[d.received:], data) {
		return 0, errWrongBytes
	}

	d.received += len(data)
	d.pause = max(d.pause, time.Since(d.lastData))
	d.lastData = time.Now()
	return len(data), nil
}

func (d *fileDownload) progress() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.received
}

func (d *fileDownload) hasEnded() bool { return syncs.IsClosed(d.done) }

// takePause returns the longest pause since the previous call.
func (d *fileDownload) takePause() time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	pause := d.pause
	d.pause = 0
	return pause
}

func (d *fileDownload) String() string {
	state := "open"
	if d.hasEnded() {
		state = fmt.Sprint("ended with the error ", d.err)
	}
	return fmt.Sprintf("%s: %d of %d bytes, %s", d.name, d.progress(), len(d.want), state)
}

var (
	_ io.Writer         = (*fileDownload)(nil)
	_ javai2p.Namespace = (*home)(nil)
)
