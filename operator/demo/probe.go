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
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/internal/retry"
)

const (
	// probeInterval is the time between one visitor's requests to a plugin.
	probeInterval = 250 * time.Millisecond
	// maxOpenProbes is how many responses a visitor awaits at a time, as browsers do.
	maxOpenProbes = 6
	// hangTimeout is how long a request may make no progress. Onelease allows a plugin the same time.
	hangTimeout = time.Minute
	// A response may be endless. It counts as complete once it has maxProbeSize bytes, or has continued
	// for maxStreamTime.
	maxProbeSize  = 8 << 20
	maxStreamTime = 30 * time.Second
)

// The reasons for which a visitor cancels a request.
var (
	errHung       = fmt.Errorf("no data arrived for %v", hangTimeout)
	errFeedIsOpen = errors.New("the feed has stayed open")
)

// A probe is a request in progress.
type probe struct {
	visitor int
	start   time.Time
	hang    *time.Timer // cancels the request
}

// probes tracks the requests to a plugin, and records their outcomes.
type probes struct {
	mu        sync.Mutex
	open      []*probe // oldest first
	lastEvent time.Time
	byCode    map[string]int
	// completed holds, for each answered request, when it started and when its response began.
	completed [][2]time.Time
	notHTTP   bool  // a response was not HTTP
	failure   error // of the request that failed last
}

func newProbes() *probes { return &probes{byCode: map[string]int{}} }

// begin adds a request, which is canceled if it hangs.
func (p *probes) begin(visitor int, cancel context.CancelFunc) *probe {
	p.mu.Lock()
	defer p.mu.Unlock()
	request := &probe{
		visitor: visitor,
		start:   time.Now(),
		hang:    time.AfterFunc(hangTimeout, cancel),
	}
	p.open = append(p.open, request)
	return request
}

// recordProgress restarts the hangTimeout of a request. It does the same for all later ones, because the
// plugin may serve them in turn.
func (p *probes) recordProgress(request *probe) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, waiting := range p.open[slices.Index(p.open, request):] {
		waiting.hang.Reset(hangTimeout)
	}
}

func (p *probes) end(request *probe) {
	p.mu.Lock()
	defer p.mu.Unlock()
	request.hang.Stop()
	p.open = slices.DeleteFunc(p.open, func(other *probe) bool { return other == request })
}

// recordEvent makes room for new requests, so that those which a kill has stranded do not delay the recovery.
func (p *probes) recordEvent(at time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.lastEvent = at
}

// hasRoom reports whether a visitor may begin another request.
func (p *probes) hasRoom(visitor int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	count := 0
	for _, request := range p.open {
		if request.visitor == visitor && request.start.After(p.lastEvent) {
			count++
		}
	}
	return count < maxOpenProbes
}

func (p *probes) recordResponse(start time.Time, head responseHead) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.byCode[strconv.Itoa(head.code)]++
	p.completed = append(p.completed, [2]time.Time{start, head.arrived})
}

// errNotHTTP means that the plugin does not serve a web site.
var errNotHTTP = errors.New("the plugin does not speak HTTP, and the demo's visitors load web pages; " +
	"\"onelease up --plugin PATH\" runs any plugin")

// recordFailure records why a request has failed.
func (p *probes) recordFailure(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.failure = err
	if strings.Contains(err.Error(), "malformed HTTP") { // net/http has no sentinel error for that
		p.notHTTP = true
	}
}

func (p *probes) lastFailure() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.failure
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

// run begins requests until sending is canceled, and returns when each has its outcome or ctx is canceled.
// The last one begins after sending is canceled, so that a request follows every kill.
func (p *prober) run(ctx, sending context.Context) {
	var requests sync.WaitGroup
	defer requests.Wait()

	for pause := rand.N(time.Second); retry.Sleep(sending, pause); pause = probeInterval {
		if !p.probes.hasRoom(p.number) {
			continue
		}
		ended := make(chan struct{})
		requests.Go(func() {
			defer close(ended)
			p.fetch(ctx)
		})
		// A visitor that opens its first two streams concurrently may start two sessions.
		select {
		case <-p.served:
		case <-ended:
		}
	}
	p.fetch(ctx)
}

// fetch sends one request. It counts as answered when the whole response has arrived, whatever its
// status.
func (p *prober) fetch(ctx context.Context) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	request := p.probes.begin(p.number, func() { cancel(errHung) })
	defer p.probes.end(request)
	number := p.tally.Open(p.number, request.start)

	head, err := p.roundTrip(ctx, func() { p.probes.recordProgress(request) })
	if err != nil {
		p.tally.Fail(p.number, number, time.Now())
		p.probes.recordFailure(err)
		return
	}
	p.tally.Answer(p.number, number)
	p.probes.recordResponse(request.start, head)
}

// A responseHead is the status of a response, and the time of its arrival.
type responseHead struct {
	code    int
	arrived time.Time
}

// roundTrip loads the page, and calls progress whenever a part of it arrives.
func (p *prober) roundTrip(ctx context.Context, progress func()) (responseHead, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, p.url, nil)
	if err != nil {
		return responseHead{}, err
	}
	transport := &http.Transport{DisableKeepAlives: true, DialContext: p.dial}
	defer transport.CloseIdleConnections() // cancels a dial in progress
	response, err := transport.RoundTrip(request)
	if err != nil {
		return responseHead{}, err
	}
	defer response.Body.Close()

	head := responseHead{response.StatusCode, time.Now()}
	progress()
	if isFeed(response) {
		enough := time.AfterFunc(maxStreamTime, func() { cancel(errFeedIsOpen) })
		defer enough.Stop()
	}

	err = readBody(response, progress)
	if errors.Is(context.Cause(ctx), errFeedIsOpen) {
		return head, nil
	}
	return head, err
}

// isFeed reports whether a response has server-sent events, between which any pause is normal.
func isFeed(response *http.Response) bool {
	return strings.HasPrefix(response.Header.Get("Content-Type"), "text/event-stream")
}

// readBody reads a response until it counts as complete.
func readBody(response *http.Response, progress func()) error {
	body := io.LimitReader(response.Body, maxProbeSize)
	buffer := make([]byte, 8<<10)
	began := time.Now()
	for time.Since(began) < maxStreamTime {
		n, err := body.Read(buffer)
		if n > 0 {
			progress()
		}
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
	}
	return nil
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
	p.servedOnce.Do(func() { close(p.served) })
	return conn, nil
}
