package doctor

import (
	"context"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p/i2cp"
)

const (
	// clockFail is the largest clock offset that the I2CP specification allows in a session's date
	// ("Session Config"). clockWarn is the offset that causes a warning; it far exceeds the offset
	// of a machine that runs NTP.
	clockFail = 30 * time.Second
	clockWarn = 5 * time.Second
)

// A checkedRouter is a router being checked. Its reply and err are set once done is closed.
type checkedRouter struct {
	Router
	dial  dialFunc
	done  chan struct{}
	reply handshakeReply
	err   error
}

// routers connects to each router, and runs further checks on those that respond.
func (r *run) routers() {
	var all []*checkedRouter
	var handshakesDone []<-chan struct{}
	for _, router := range r.cfg.Routers {
		m := &checkedRouter{Router: router, done: make(chan struct{})}
		m.dial = func(ctx context.Context) (net.Conn, error) { return r.cfg.Dial(ctx, router.Addr) }
		all = append(all, m)
		handshakesDone = append(handshakesDone, m.done)
		r.start(checkRouter, m.Name, m.connect)
	}
	if len(all) > 0 {
		r.start(checkClock, "", func(context.Context) []Result { return evaluateClocks(all) }, handshakesDone...)
	}
	destinations := r.destinations()
	for _, m := range all {
		r.start(checkSession, m.Name, m.ifResponsive(checkSession, m.session), m.done)
		r.start(checkTunnels, m.Name, m.ifResponsive(checkTunnels, r.probe(m)), m.done)
		if m.Publisher && !m.Member {
			r.start(checkLoopback, m.Name, m.ifResponsive(checkLoopback, m.loopback), m.done)
		}
		for hash := range destinations {
			if r.probesNetDB() {
				break // the self-test gives a better result
			}
			r.start(checkNetDB, m.Name, m.ifResponsive(checkNetDB, r.netDB(m, hash)), m.done)
		}
	}
}

// connect asks the router for its date.
func (m *checkedRouter) connect(ctx context.Context) []Result {
	defer close(m.done)
	m.reply, m.err = handshake(ctx, m.dial, m.User, m.Password)
	if m.err != nil {
		fault, found := handshakeFault(ctx, m.dial, m.err)
		return faultResult(fault, m.Name, m.Addr+": "+found)
	}
	version := "API " + m.reply.version
	if m.reply.version == ourVersion || m.reply.version == "" {
		version = "version not reported, as with older i2pd"
	}
	return passed(checkRouter, m.Name, fmt.Sprintf("I2CP at %s; %.80s", m.Addr, version))
}

// ifResponsive returns a check that calls do if the router has responded, and is Unknown otherwise.
func (m *checkedRouter) ifResponsive(check string, do func(context.Context) []Result) func(context.Context) []Result {
	return func(ctx context.Context) []Result {
		if m.err != nil {
			return unknown(check, m.Name, "not checked: the router does not answer")
		}
		return do(ctx)
	}
}

// evaluateClocks compares the routers' clocks with ours. If two or more routers agree with each other but
// not with us, our clock is wrong.
func evaluateClocks(all []*checkedRouter) (results []Result) {
	var offsets []time.Duration
	for _, m := range all {
		if m.err == nil {
			offsets = append(offsets, m.reply.clockOffset)
		}
	}
	if len(offsets) == 0 {
		return unknown(checkClock, "", "not checked: no router answers")
	}
	lo, hi := slices.Min(offsets), slices.Max(offsets)
	if len(offsets) > 1 && hi-lo <= clockWarn && lo.Abs() > clockFail && hi.Abs() > clockFail {
		return faultResult("clock-here", "", fmt.Sprintf("all %d routers are %s", len(offsets), describeOffset(lo)))
	}
	for _, m := range all {
		if m.err == nil {
			results = append(results, evaluateClock(m)...)
		}
	}
	return results
}

func evaluateClock(m *checkedRouter) []Result {
	found := describeOffset(m.reply.clockOffset)
	switch off := m.reply.clockOffset.Abs(); {
	case off > clockFail:
		return faultResult("clock-router", m.Name, found)
	case off > clockWarn:
		return faultResult("clock-drift", m.Name, found)
	}
	return passed(checkClock, m.Name, found)
}

// describeOffset describes how far a clock is ahead of ours.
func describeOffset(offset time.Duration) string {
	if offset.Abs() < time.Second {
		return "less than a second off"
	}
	if offset < 0 {
		return fmt.Sprintf("%v behind this machine", -offset.Round(time.Second))
	}
	return fmt.Sprintf("%v ahead of this machine", offset.Round(time.Second))
}

// config returns the configuration of an I2CP client of the router.
func (m *checkedRouter) config() i2cp.Config {
	return i2cp.Config{
		Addr:             m.Addr,
		Dial:             m.dial,
		User:             m.User,
		Password:         m.Password,
		HandshakeTimeout: handshakeTimeout,
	}
}

// frontend returns the router's configuration for package frontend.
func (m *checkedRouter) frontend() frontend.RouterConfig {
	return frontend.RouterConfig{Addr: m.Addr, Dial: m.dial, User: m.User, Password: m.Password}
}
