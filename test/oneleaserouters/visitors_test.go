package oneleaserouters

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/i2pd"
)

// handler serves a page at /. With ?size it serves that many bytes instead, and with &slow it does
// so slowly. It responds to an upload with the hash of the body and the longest pause.
var handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
	size, _ := strconv.Atoi(r.URL.Query().Get("size"))
	if r.URL.Query().Has("slow") {
		w = slowWriter{w}
	}
	switch {
	case r.Method == http.MethodPost:
		hash, p := sha256.New(), newPauseMeter(0)
		if _, err := io.Copy(io.MultiWriter(hash, p), r.Body); err == nil {
			_, _ = w.Write(append(hash.Sum(nil), p.longest.String()...))
		}
	case size > 0:
		w.Header().Set("Content-Length", strconv.Itoa(size))
		_, _ = w.Write(randomContent(size))
	default:
		fmt.Fprint(w, "hello")
	}
})

func service(h http.Handler) backend.Service { return backend.HTTP(0, h) }

// randomContent returns pseudorandom bytes that depend only on size.
func randomContent(size int) []byte {
	b := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{byte(size)}).Read(b) // never fails
	return b
}

// pageTimeout is how long a visitor may wait for a page. Stock routers retransmit a lost packet
// after 9 s, and a busy machine loses some. After a restart on stock routers the wait would be 90
// s.
const pageTimeout = 15 * time.Second

// A visitor is a client behind a stock router.
type visitor struct {
	name   string
	client *http.Client
	site   string // the host name that the client must use
}

// httpProxy returns the i2pd arguments for an HTTP proxy, whose LeaseSet is not published.
func httpProxy(port string) []string {
	return []string{
		"--httpproxy.enabled=1", "--httpproxy.address=127.0.0.1", "--httpproxy.port=" + port,
		"--httpproxy.inbound.length=1", "--httpproxy.outbound.length=1",
	}
}

func behindProxy(port, site string) visitor {
	proxy := &url.URL{Scheme: "http", Host: "127.0.0.1:" + port}
	return visitor{"HTTP proxy of i2pd", &http.Client{Transport: &http.Transport{Proxy: http.ProxyURL(proxy), DisableKeepAlives: true}}, site}
}

// behindSAM returns a visitor that uses a router's SAM bridge.
func behindSAM(t *testing.T, r *i2pd.Router, site i2p.Destination) visitor {
	t.Helper()
	streams, err := r.OpenStreams(t.Context(), i2pd.StreamOptions{Unpublished: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { streams.Close() })
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) { return streams.Dial(ctx, site.Base64()) }
	return visitor{"SAM of i2pd", &http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}, site.Base32()}
}

// awaitPage requests a page until it succeeds, and returns how long that took.
func (v *visitor) awaitPage(ctx context.Context) (time.Duration, error) {
	began := time.Now()
	for {
		err := v.fetchPageOnce(ctx)
		if err == nil || ctx.Err() != nil {
			return time.Since(began), err
		}
		select {
		case <-ctx.Done():
		case <-time.After(200 * time.Millisecond): // proxies report errors immediately
		}
	}
}

func (v *visitor) fetchPageOnce(ctx context.Context) error {
	got, err := v.request(ctx, http.MethodGet, "", nil, nil)
	if err == nil && string(got) != "hello" {
		err = fmt.Errorf("unexpected page %.80q", got)
	}
	return err
}

func (v *visitor) request(ctx context.Context, method, query string, body io.Reader, progress io.Writer) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, method, "http://"+v.site+"/"+query, body)
	if err != nil {
		return nil, err
	}
	response, err := v.client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("status %s", response.Status)
	}
	if progress == nil {
		progress = io.Discard
	}
	return io.ReadAll(io.TeeReader(response.Body, progress))
}

// A pauseMeter is a Writer that records the longest gap between writes.
type pauseMeter struct {
	mu      sync.Mutex
	last    time.Time
	longest time.Duration
	size    int
	begun   chan struct{} // closed when half of want has been written
	want    int
}

func newPauseMeter(want int) *pauseMeter { return &pauseMeter{begun: make(chan struct{}), want: want} }

func (p *pauseMeter) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if !p.last.IsZero() {
		p.longest = max(p.longest, now.Sub(p.last))
	}
	p.last = now
	before := p.size
	p.size += len(b)
	if before < p.want/2 && p.size >= p.want/2 {
		close(p.begun)
	}
	return len(b), nil
}

// download fetches size bytes, and returns the longest pause. It calls atMidpoint, if not nil,
// halfway through.
func (v *visitor) download(ctx context.Context, size int, atMidpoint func()) (time.Duration, error) {
	p := newPauseMeter(size)
	stop := callAtMidpoint(p, atMidpoint)
	got, err := v.request(ctx, http.MethodGet, "?size="+strconv.Itoa(size), nil, p)
	stop()
	if err == nil && !bytes.Equal(got, randomContent(size)) {
		err = fmt.Errorf("the %d bytes received differ from those sent", len(got))
	}
	return p.longest, err
}

// upload is like download, in the other direction. The pause is measured at the site, because a
// visitor's router accepts data in bursts half a second apart.
func (v *visitor) upload(ctx context.Context, size int, atMidpoint func()) (pause time.Duration, err error) {
	p := newPauseMeter(size)
	stop := callAtMidpoint(p, atMidpoint)
	got, err := v.request(ctx, http.MethodPost, "", io.TeeReader(bytes.NewReader(randomContent(size)), p), nil)
	stop()
	if err != nil {
		return p.longest, err
	}
	want := sha256.Sum256(randomContent(size))
	text, same := bytes.CutPrefix(got, want[:])
	if !same {
		return p.longest, fmt.Errorf("uploaded data differs from sent data")
	}
	return time.ParseDuration(string(text))
}

func callAtMidpoint(p *pauseMeter, atMidpoint func()) (stop func()) {
	if atMidpoint == nil {
		return func() {}
	}
	var done sync.WaitGroup
	stopped := make(chan struct{})
	done.Go(func() {
		select {
		case <-p.begun:
			atMidpoint()
		case <-stopped:
		}
	})
	return func() { close(stopped); done.Wait() }
}

// Slow transfers stay open for as long as a test needs, and use little CPU time.
const (
	slowPiece = 20_000
	slowPause = 50 * time.Millisecond
)

type slowWriter struct{ http.ResponseWriter }

func (w slowWriter) Write(b []byte) (written int, err error) {
	for err == nil && written < len(b) {
		if written > 0 {
			time.Sleep(slowPause)
		}
		n := 0
		n, err = w.ResponseWriter.Write(b[written:min(written+slowPiece, len(b))])
		written += n
		_ = http.NewResponseController(w.ResponseWriter).Flush()
	}
	return written, err
}

type slowReader struct{ io.Reader }

func (r slowReader) Read(b []byte) (int, error) {
	time.Sleep(slowPause)
	return r.Reader.Read(b[:min(len(b), slowPiece)])
}

// startSlowTransfers starts a slow download and a slow upload that outlast the site, and returns
// when both are under way. The returned channel is closed when both have terminated.
func (v *visitor) startSlowTransfers(ctx context.Context) (finished <-chan struct{}) {
	const flows, size = 400_000, 3 * transfer
	down, up := newPauseMeter(flows), newPauseMeter(flows)
	var both sync.WaitGroup
	both.Go(func() { _, _ = v.request(ctx, http.MethodGet, "?slow&size="+strconv.Itoa(size), nil, down) })
	both.Go(func() {
		_, _ = v.request(ctx, http.MethodPost, "", io.TeeReader(slowReader{bytes.NewReader(randomContent(size))}, up), nil)
	})
	for _, p := range []*pauseMeter{down, up} {
		select {
		case <-p.begun:
		case <-ctx.Done():
		}
	}
	_, _ = v.awaitPage(ctx) // i2pd accepts part of an upload before the site has seen the stream
	done := make(chan struct{})
	go func() { defer close(done); both.Wait() }()
	return done
}
