package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/internal/lib/retry"
)

const (
	// probeInterval is the time between one visitor's requests to a plugin.
	probeInterval = 250 * time.Millisecond
	// probeTimeout is how long one request may take. It is somewhat longer than streams wait for a
	// plugin that is restarting.
	probeTimeout = 40 * time.Second
	// maxProbeSize is how much of a response is read, in bytes.
	maxProbeSize = 8 << 20
)

// probes records the outcomes of requests to a plugin.
type probes struct {
	mu     sync.Mutex
	byCode map[string]int
	// completed holds the start and completion times of the answered requests.
	completed [][2]time.Time
	notHTTP   bool // a response was not HTTP
}

func newProbes() *probes { return &probes{byCode: map[string]int{}} }

func (p *probes) recordResponse(start time.Time, code int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.byCode[strconv.Itoa(code)]++
	p.completed = append(p.completed, [2]time.Time{start, time.Now()})
}

// errNotHTTP means that the plugin does not serve a web site.
var errNotHTTP = errors.New("the plugin does not speak HTTP, and the demo's visitors load web pages; " +
	"\"onelease up --plugin PATH\" runs any plugin")

// recordFailure records a failed request if the cause is that the plugin does not speak HTTP. Package
// net/http has no sentinel error for that.
func (p *probes) recordFailure(err error) {
	if strings.Contains(err.Error(), "malformed HTTP") {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.notHTTP = true
	}
}

// check returns errNotHTTP if the plugin has sent a response that was not HTTP. The receiver is nil
// if the demo runs without a plugin.
func (p *probes) check() error {
	if p == nil {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.notHTTP {
		return errNotHTTP
	}
	return nil
}

// firstAfter returns the earliest time at which a request started after at was answered.
func (p *probes) firstAfter(at time.Time) (first time.Time, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, a := range p.completed {
		if a[0].After(at) && (!ok || a[1].Before(first)) {
			first, ok = a[1], true
		}
	}
	return first, ok
}

func (p *probes) responses() map[string]int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return maps.Clone(p.byCode)
}

// A prober is a visitor that fetches "/" over HTTP, each time over a new stream.
type prober struct {
	*client
	port   uint16
	url    string
	probes *probes
}

// run fetches until ctx is canceled. Requests are sequential until the first is answered, because a
// visitor that opens two streams at once may start two sessions. Requests in progress at the end
// get responseTimeout to complete.
func (p *prober) run(ctx context.Context) {
	if !retry.Sleep(ctx, rand.N(time.Second)) {
		return
	}
	fetchCtx, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(responseTimeout, stop) })()
	for ctx.Err() == nil && !p.isServed() {
		p.fetch(fetchCtx)
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	for retry.Sleep(ctx, probeInterval) {
		wg.Go(func() { p.fetch(fetchCtx) })
	}
}

// fetch sends one request. It counts as answered when the whole response has arrived, whatever its
// status.
func (p *prober) fetch(ctx context.Context) {
	start := time.Now()
	number := p.tally.Send(p.number, start)
	code, err := p.roundTrip(ctx)
	if err != nil {
		p.probes.recordFailure(err)
		return
	}
	p.tally.Answer(p.number, number)
	p.probes.recordResponse(start, code)
	p.servedOnce.Do(func() { close(p.served) })
}

func (p *prober) roundTrip(ctx context.Context) (code int, err error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, p.url, nil)
	if err != nil {
		return 0, err
	}
	transport := &http.Transport{DisableKeepAlives: true, DialContext: p.dial}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	_, err = io.Copy(io.Discard, io.LimitReader(response.Body, maxProbeSize))
	return response.StatusCode, err
}

func (p *prober) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	stack := p.remote.Stack()
	if stack == nil {
		return nil, fmt.Errorf("visitor %d has no streams", p.number)
	}
	conn, err := stack.Dial(ctx, streaming.NewRemote(p.target), 0, p.port)
	if err != nil {
		return nil, err // avoids returning a nil *streaming.Stream as a net.Conn
	}
	return conn, nil
}
