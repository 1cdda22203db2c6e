//go:build linux

package wan

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// A cause is why a page has failed. DESIGN.md lists the evidence for each.
type cause string

const (
	failedLookup   cause = "the lookup"
	deadLease      cause = "a dead lease"
	visitorsTunnel cause = "the visitor's own tunnel"
	droppedStream  cause = "a dropped stream"
	refusal        cause = "a refusal"
	tooSlow        cause = "still arriving at the timeout"
	lostRequest    cause = "unknown, a request never arrived"
	lostResponse   cause = "unknown, a response stopped"
	unknown        cause = "unknown"
)

var causes = []cause{failedLookup, deadLease, visitorsTunnel, droppedStream, refusal, tooSlow, lostRequest, lostResponse, unknown}

func (c cause) kind(router string) string { return fmt.Sprintf("failed on %s: %s", router, c) }

// silence is how long a request must have received nothing to count as stuck rather than slow.
const silence = 20 * time.Second

// evidence is what is known about a page that has failed.
type evidence struct {
	site      string // its b32 address
	java      bool
	parts     []part
	requested map[string]bool // by path: whether the site's web server got the request
	log       string          // of the visitor's router and client, during the page
	refusals  float64         // streams of all visitors that the site has refused meanwhile
	leases    []uint32        // the tunnel IDs of the site's newest LeaseSet afterwards; nil if unknown
}

func (p part) failed() bool { return p.err != nil || p.status != http.StatusOK }

// timedOut reports whether the request was still open when the visitor gave up.
func (p part) timedOut() bool { return errors.Is(p.err, context.Canceled) }

// silentFor returns how long the request had received nothing when it ended.
func (p part) silentFor() time.Duration { return p.end.Sub(latest(p.begin, p.lastByte)) }

// cause returns the cause of the first request that broke or got stuck, and a description of that request.
func (e evidence) cause() (_ cause, request string) {
	failed := slices.DeleteFunc(slices.Clone(e.parts), func(p part) bool { return !p.failed() })
	if len(failed) == 0 {
		return unknown, "no request has failed"
	}
	slices.SortFunc(failed, func(a, b part) int { return a.begin.Compare(b.begin) })
	first := slices.IndexFunc(failed, func(p part) bool { return !p.timedOut() || p.silentFor() >= silence })
	if first < 0 {
		return tooSlow, fmt.Sprintf("%d requests were open", len(failed))
	}

	p := failed[first]
	return e.causeOf(p), fmt.Sprintf("%s reached the server: %t; status %d, error %v, after %.0f s of silence",
		path.Base(p.path), e.requested[p.path], p.status, p.err, p.silentFor().Seconds())
}

func (e evidence) causeOf(p part) cause {
	arrived := e.requested[p.path]
	endedUnserved := !arrived && !p.timedOut()
	switch {
	case p.status == http.StatusServiceUnavailable, p.status == http.StatusTooManyRequests:
		return refusal
	case endedUnserved && e.logged("HTTPProxy: Error when creating the stream", "not found: "+e.site):
		return failedLookup
	case endedUnserved && e.refusals > 0 && p.silentFor() < silence:
		return refusal
	case arrived && !e.java && !p.timedOut() && p.silentFor() < silence:
		return droppedStream // i2pd logs only some of these
	case e.usedWithdrawnLease():
		return deadLease
	case e.ownTunnelFailed(arrived):
		return visitorsTunnel
	case arrived:
		return lostResponse
	}
	return lostRequest
}

func (e evidence) logged(texts ...string) bool {
	return slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(e.log, text) })
}

// lastLease returns the lease of the last message to the site. Only Java I2P logs it.
func (e evidence) lastLease() (lease uint32, ok bool) {
	all := regexp.MustCompile(`Sending msg out \d+ to `+regexp.QuoteMeta(e.site)+` at (\d+)`).FindAllStringSubmatch(e.log, -1)
	if all == nil {
		return 0, false
	}
	id, err := strconv.ParseUint(all[len(all)-1][1], 10, 32)
	return uint32(id), err == nil
}

func (e evidence) usedWithdrawnLease() bool {
	lease, ok := e.lastLease()
	return ok && e.leases != nil && !slices.Contains(e.leases, lease)
}

// failedInboundTest matches Java I2P's log. Its tests of outbound tunnels prove nothing: most fail although the
// tunnel works, because the router cannot decrypt the reply.
var failedInboundTest = regexp.MustCompile(`Tunnel test #\d+ failed in \d+ms: IB client `)

// ownTunnelFailed reports whether the visitor's router has found a fault in a tunnel that the request needed.
func (e evidence) ownTunnelFailed(arrived bool) bool {
	if e.logged("Streaming: No outbound tunnels in the pool", "Destination: No inbound tunnels for LeaseSet") {
		return true
	}
	return arrived && failedInboundTest.MatchString(e.log)
}

func TestCauses(t *testing.T) {
	const (
		sent           = "Sending msg out 11 to site.b32.i2p at 22 on [Hash: A]\n"
		outboundFailed = "Tunnel test #7 failed in 20476ms: OB client j-qg: GW Lqz5 me.11-->VltN\n"
		inboundFailed  = "Tunnel test #8 failed in 21148ms: IB client j-qg: GW 78Ho EC:5.6-->Lqz5 6.me\n"
	)
	begin := time.Now()
	ended := func(seconds time.Duration, status int, err error) []part {
		return []part{{path: "a", begin: begin, end: begin.Add(seconds * time.Second), status: status, err: err}}
	}
	stuck, closed, arrived := ended(60, 0, context.Canceled), ended(2, 0, io.EOF), map[string]bool{"a": true}
	for _, test := range []struct {
		name string
		evidence
		want cause
	}{
		{"i2pd finds no LeaseSet", evidence{parts: ended(12, 500, nil), log: "HTTPProxy: Error when creating the stream"}, failedLookup},
		{"Java finds no LeaseSet", evidence{java: true, parts: closed, log: "not found: site.b32.i2p"}, failedLookup},
		{"another site is not found", evidence{java: true, parts: closed, log: "not found: other.b32.i2p"}, lostRequest},
		{"reset and counted", evidence{parts: closed, refusals: 1}, refusal},
		{"reset but not counted", evidence{parts: closed}, lostRequest},
		{"another visitor is refused", evidence{parts: stuck, refusals: 1}, lostRequest},
		{"the proxy is busy", evidence{parts: ended(2, 503, nil)}, refusal},
		{"closed after the request", evidence{parts: closed, requested: arrived}, droppedStream},
		{"withdrawn lease", evidence{java: true, parts: stuck, log: sent, leases: []uint32{23}}, deadLease},
		{"listed lease", evidence{java: true, parts: stuck, log: sent, leases: []uint32{22}}, lostRequest},
		{"no LeaseSet to compare", evidence{java: true, parts: stuck, log: sent}, lostRequest},
		{"an outbound test is no evidence", evidence{java: true, parts: stuck, log: sent + outboundFailed}, lostRequest},
		{"an inbound tunnel", evidence{java: true, parts: stuck, log: sent + inboundFailed, requested: arrived}, visitorsTunnel},
		{"an inbound tunnel loses no request", evidence{java: true, parts: stuck, log: sent + inboundFailed}, lostRequest},
		{"no response", evidence{parts: stuck, requested: arrived}, lostResponse},
		{"a recent request", evidence{parts: ended(5, 0, context.Canceled)}, tooSlow},
		{"all requests succeeded", evidence{parts: ended(2, 200, nil)}, unknown},
	} {
		test.site = "site.b32.i2p"
		if got, request := test.cause(); got != test.want {
			t.Errorf("%s: cause = %q (%s), want %q", test.name, got, request, test.want)
		}
	}
}
