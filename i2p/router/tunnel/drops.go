package tunnel

import "sync/atomic"

// Drops counts discarded messages by reason, for own and transit tunnels together. Errors from
// Router.Send are not included, because the router counts them.
type Drops struct {
	// UnknownTunnel messages had a tunnel ID that is unknown, or that does not accept messages from
	// their sender.
	UnknownTunnel uint64
	// Invalid messages were malformed, failed a checksum or broke a rule of the protocol.
	Invalid uint64
	// Replayed messages and build requests had been seen before.
	Replayed uint64
	// Expired messages and build replies came too late.
	Expired uint64
	// Incomplete messages lacked a fragment when they timed out or memory was short.
	Incomplete uint64
	// TransitLimit messages exceeded Transit.Bandwidth.
	TransitLimit uint64
	// BuildLimit counts build requests that exceeded a neighbour's rate limit or the queue length.
	BuildLimit uint64
}

type dropCounters struct {
	unknownTunnel, invalid, replayed, expired, incomplete, transitLimit, buildLimit atomic.Uint64
}

func (c *dropCounters) load() Drops {
	return Drops{
		UnknownTunnel: c.unknownTunnel.Load(),
		Invalid:       c.invalid.Load(),
		Replayed:      c.replayed.Load(),
		Expired:       c.expired.Load(),
		Incomplete:    c.incomplete.Load(),
		TransitLimit:  c.transitLimit.Load(),
		BuildLimit:    c.buildLimit.Load(),
	}
}
