package router

import (
	"math/rand/v2"
	"time"

	"github.com/onelease/onelease/i2p/router/transport"
	"github.com/onelease/onelease/i2p/router/tunnel"
)

const (
	// Traffic rates are averaged over about rateTicks ticks of the monitor, and the transit load
	// over about loadTicks ticks.
	rateTicks = 10
	loadTicks = 300

	// The thresholds of the congestion flags D and E, and the time between updates, are those of i2pd.
	mediumLoad         = 0.7
	highLoad           = 0.9
	congestionInterval = 11 * time.Minute
	congestionJitter   = 130 * time.Second
	maxTransitTunnels  = 2500

	// The TCP port counts as open for tcpOpenTimeout after the start and after each incoming
	// session.
	tcpOpenTimeout = 30 * time.Minute
)

// A meter holds the monitor's traffic measurements.
type meter struct {
	lastStats     transport.Stats
	in, out       float64 // bytes per second
	load          float64
	congestionDue time.Time
	accepted      uint64 // number of accepted NTCP2 sessions
	acceptedAt    time.Time
	tcpSilent     bool
}

func newMeter() meter {
	return meter{congestionDue: nextCongestionUpdate(time.Now()), acceptedAt: time.Now()}
}

func nextCongestionUpdate(now time.Time) time.Time {
	return now.Add(congestionInterval + rand.N(congestionJitter))
}

// measure updates the traffic rates, and the flags of the RouterInfo that depend on traffic.
func (m *monitor) measure(stats transport.Stats, now time.Time) {
	seconds := now.Sub(m.tick).Seconds()
	m.in += (float64(stats.BytesReceived-m.lastStats.BytesReceived)/seconds - m.in) / rateTicks
	m.out += (float64(stats.BytesSent-m.lastStats.BytesSent)/seconds - m.out) / rateTicks
	m.lastStats = stats
	m.counters.rateIn.Store(int64(m.in))
	m.counters.rateOut.Store(int64(m.out))

	m.measureLoad(m.tunnels.Stats(), now)
	if accepted := m.tcp.Stats().Accepted; accepted != m.accepted {
		m.accepted = accepted
		m.acceptedAt = now
	}
	if silent := now.Sub(m.acceptedAt) > tcpOpenTimeout; silent != m.tcpSilent {
		m.tcpSilent = silent
		m.updateInfo(func(f *facts) { f.tcpSilent = silent })
	}
}

// measureLoad updates the congestion flag from transit traffic only. If the router's own traffic
// counted, a visitor could put load on a site and observe which router changes its flag.
func (m *monitor) measureLoad(transit tunnel.Stats, now time.Time) {
	m.load += (max(transit.TransitLoad, float64(transit.Transit)/maxTransitTunnels) - m.load) / loadTicks
	if now.After(m.congestionDue) {
		m.congestionDue = nextCongestionUpdate(now)
		m.updateInfo(func(f *facts) { f.load = m.load })
	}
}
