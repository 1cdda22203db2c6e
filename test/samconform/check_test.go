package samconform

import (
	"context"
	"crypto/tls"
	"fmt"
	"regexp"
	"runtime"
	"sync"
	"time"
)

// A target is a bridge under test.
type target struct {
	name, tcp, udp string
	// version is the newest SAM version that the bridge supports; see findNewest.
	version string
	// params holds options added to every session to make its tunnels fast.
	params string
	// localTimeout limits replies that the bridge can give by itself, tunnelTimeout those that need
	// tunnels, and deliveryTimeout the delivery of a datagram to a known Destination.
	// resendInterval is the time between retransmissions of a datagram.
	localTimeout, tunnelTimeout, deliveryTimeout, resendInterval time.Duration
	// host is a name that resolves to a live Destination, or empty if there is none.
	host string
	// authAddr is the address of a bridge that rows may reconfigure with AUTH. tls is the address
	// of one whose control socket uses TLS, or empty if there is none.
	authAddr, tls string
	// shortTimeoutAddr is the address of a bridge whose HELLO and command timeouts are about a
	// second, or empty if they cannot be configured.
	shortTimeoutAddr string
	// certificate is used by listeners that receive forwarded streams over TLS.
	certificate tls.Certificate
	pools       pools
	authMu      sync.Mutex
	// site is set for the service sam, which runs one row at a time.
	site *siteKeys
}

// A check is one run of a row against a target. Its fail method exits the row's goroutine, so only
// that goroutine may call it.
type check struct {
	*target
	ctx     context.Context
	failure string
	skipped string
	cleanup []func()
	dirty   bool
}

// A result is the outcome of a row. failure describes what the bridge did wrong.
type result struct {
	row     row
	failure string
	skipped string
	took    time.Duration
}

func (r result) ok() bool { return r.failure == "" && r.skipped == "" }

// runRow runs r against the target.
func runRow(ctx context.Context, t *target, r row) result {
	ctx, cancel := context.WithTimeout(ctx, 2*t.tunnelTimeout)
	defer cancel()
	c := &check{target: t, ctx: ctx}
	begin, done := time.Now(), make(chan struct{})
	go func() {
		defer close(done)
		defer c.runCleanups()
		r.run(c)
	}()
	<-done
	return result{r, c.failure, c.skipped, time.Since(begin)}
}

// runCleanups releases everything that the row opened, in reverse order. Errors during cleanup do
// not fail the row.
func (c *check) runCleanups() {
	failure := c.failure
	for i := len(c.cleanup) - 1; i >= 0; i-- {
		runIsolated(c.cleanup[i])
	}
	c.failure = failure
}

// runIsolated runs f in a new goroutine, which f may exit, and waits for it.
func runIsolated(f func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	<-done
}

func (c *check) addCleanup(f func()) { c.cleanup = append(c.cleanup, f) }

// fail records that the bridge misbehaved and stops the row.
func (c *check) fail(format string, args ...any) {
	c.failure = redact(fmt.Sprintf(format, args...))
	c.dirty = true
	runtime.Goexit()
}

// skip records that the row cannot run on this target and stops it.
func (c *check) skip(why string) {
	c.skipped = why
	runtime.Goexit()
}

func (c *check) must(err error) {
	if err != nil {
		c.fail("%v", err)
	}
}

var keys = regexp.MustCompile(`[A-Za-z0-9~-]{43,}=*`)

// redact abbreviates Destinations and keys, which are too long to read.
func redact(s string) string {
	return keys.ReplaceAllStringFunc(s, func(k string) string { return fmt.Sprintf("%s..(%d)", k[:4], len(k)) })
}

// until calls f repeatedly until it returns true, for at most tunnelTimeout.
func (c *check) until(what string, f func() bool) {
	for end := time.Now().Add(c.tunnelTimeout); !f(); {
		if time.Now().After(end) {
			c.fail("waiting for %s: timed out after %v", what, c.tunnelTimeout)
		}
		select {
		case <-time.After(c.resendInterval):
		case <-c.ctx.Done():
			c.fail("waiting for %s: %v", what, c.ctx.Err())
		}
	}
}

// findNewest determines the newest version that the bridge supports.
func (t *target) findNewest(ctx context.Context) (failure string) {
	probe := func(c *check) {
		for _, version := range []string{"3.3", "3.2", "3.1", "3.0"} {
			if r := c.dial().requestLocal("HELLO VERSION MIN=3.0 MAX=%s", version); r.has("RESULT=OK") {
				t.version = max(t.version, r.options["VERSION"])
			}
		}
		if t.version == "" {
			c.fail("no answer to HELLO at %s", t.tcp)
		}
	}
	return runRow(ctx, t, row{run: probe}).failure
}
