package tunnel

import (
	"bytes"
	"encoding/binary"
	"math"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
)

// Transit limits the tunnels that are carried for other routers. The zero value suits a server.
type Transit struct {
	// Off refuses all transit tunnels. Everything that the router sends is then its own traffic,
	// and an observer of its link knows that.
	Off bool
	// Tunnels limits concurrent transit tunnels; 0 means 2,500.
	Tunnels int
	// Bandwidth limits their traffic, in bytes per second; 0 means 1 MB. Above 70 %, an increasing
	// share of requests is refused.
	Bandwidth int
}

const (
	defaultTransitTunnels = 2500
	defaultBandwidth      = 1_000_000

	transitLifetime      = tunnelLifetime + time.Minute
	buildQueue           = 128
	maxBuildCost         = 2 * time.Millisecond // duration of one build on a slow machine
	gatewayQueue         = 128
	maxEndpointFragments = 256     // fragments of unfinished messages, for each endpoint
	maxTransitFragments  = 32_768  // fragments for all endpoints together
	replayMemory         = 1 << 20 // values of 8 bytes in each filter
	maxRequestAge        = 8 * time.Minute
	maxRequestAhead      = 5 * time.Minute
	maxClockSkew         = time.Minute // clock skew tolerated when checking message expiration

	// These are Java I2P's limits for one neighbour, on requests per 110 seconds and tunnels per
	// 220 seconds.
	minRequests, maxRequests, requestsPercent = 7, 27, 2
	minTunnels, maxTunnels, tunnelsPercent    = defaultPerNeighbour, 22, 1
	requestsWindow                            = 110 * time.Second
	// reservedTunnels is the number of tunnels per neighbour that are reserved for this router's
	// own tunnels.
	reservedTunnels = 2
)

// transits holds the transit tunnels, in which this router is a hop. Their messages are forwarded
// immediately, within the transit bandwidth. Build requests are expensive, so they wait in a short
// queue and are dropped when it is full; a flood of requests cannot delay our own builds.
type transits struct {
	t          *Tunnels
	cfg        Transit
	builds     chan buildMessage
	flushQueue chan *transit // gateways with a tunnel message that is not full
	count      atomic.Int32
	load       meter

	requests, accepted peerCounter
	records            replayFilter
	fragments          atomic.Int64 // remaining budget of all endpoints
}

type buildMessage struct {
	from i2p.Hash
	m    i2np.Message
}

func (x *transits) start(t *Tunnels, cfg Transit) {
	if cfg.Tunnels == 0 {
		cfg.Tunnels = defaultTransitTunnels
	}
	if cfg.Bandwidth == 0 {
		cfg.Bandwidth = defaultBandwidth
	}
	x.t = t
	x.cfg = cfg
	x.builds = make(chan buildMessage, buildQueue)
	x.flushQueue = make(chan *transit, gatewayQueue)
	x.requests.window = requestsWindow
	x.accepted.window = neighbourWindow
	x.records = replayFilter{window: maxRequestAge + maxRequestAhead, capacity: replayMemory}
	x.fragments.Store(maxTransitFragments)
	t.running.Go(x.flush)
	t.running.Go(x.serveBuilds)
}

// request handles a build request that is not a reply to one of ours.
func (x *transits) request(from i2p.Hash, m i2np.Message) {
	m.Body = bytes.Clone(m.Body)
	select {
	case x.builds <- buildMessage{from, m}:
	default:
		x.t.drops.buildLimit.Add(1)
	}
}

// serveBuilds handles the queued build requests one at a time. Each request costs a key exchange,
// so serveBuilds pauses afterwards, to use at most a fifth of one core. Time during which the
// goroutine was descheduled does not count.
func (x *transits) serveBuilds() {
	for {
		select {
		case <-x.t.ctx.Done():
			return
		case b := <-x.builds:
			start := time.Now()
			x.handleBuild(b.from, b.m)
			time.Sleep(4 * min(time.Since(start), maxBuildCost))
		}
	}
}

// handleBuild replies to one build request. A request that no honest creator would send gets no
// reply.
func (x *transits) handleBuild(from i2p.Hash, m i2np.Message) {
	t := x.t
	now := time.Now()
	records, err := parseRecords(m.Body)
	if err != nil {
		t.drops.invalid.Add(1)
		return
	}
	index := records.find(t.self)
	if index < 0 {
		t.drops.invalid.Add(1)
		return
	}
	fromNeighbour := from != i2p.Hash{} && from != t.self // otherwise it came through a tunnel
	count := int(x.count.Load())
	if fromNeighbour && !x.requests.take(from, max(minRequests, min(maxRequests, count*requestsPercent/100), t.cfg.PerNeighbour)) {
		t.drops.buildLimit.Add(1)
		return
	}
	q, keys, err := records.open(index, t.cfg.Keys.Encryption)
	if err != nil {
		t.drops.invalid.Add(1)
		return
	}
	if x.records.seen(keys.reply[:]) {
		t.drops.replayed.Add(1)
		return
	}
	age := now.Sub(q.requestedAt)
	switch {
	case age > maxRequestAge+time.Minute || age < -maxRequestAhead: // request times are truncated to whole minutes
		t.drops.expired.Add(1)
		return
	case !q.gateway && !fromNeighbour, // only a gateway is asked through a tunnel
		!q.endpoint && q.nextRouter == t.self,
		!q.endpoint && !q.gateway && q.nextRouter == from:
		t.drops.invalid.Add(1)
		return
	}
	code := byte(refused)
	if x.accepts(from, q, count) && x.join(from, q, &keys) {
		code = accepted
	}
	records.writeReply(index, &keys, code)
	reply := i2np.Message{
		Type:    i2np.TypeShortBuild,
		ID:      q.messageID,
		Expires: now.Add(i2np.Lifetime),
		Body:    records,
		Urgent:  true,
	}
	if q.endpoint {
		reply.Type = i2np.TypeShortBuildReply
		reply = GatewayMessage(q.nextID, i2np.SealTagged(keys.garlic, i2np.Clove{Message: reply}))
	}
	_ = t.cfg.Router.Send(q.nextRouter, reply) // on failure, the creator's build times out
}

// accepts decides whether to accept a valid request.
func (x *transits) accepts(from i2p.Hash, q request, count int) bool {
	if x.cfg.Off || count >= x.cfg.Tunnels {
		return false
	}
	if load := x.load.utilisation(x.cfg.Bandwidth); load > 0.7 && rand.Float64() < (load-0.7)/0.3 {
		return false
	}
	limit := max(minTunnels, min(maxTunnels, count*tunnelsPercent/100), x.t.cfg.PerNeighbour)
	neighbourLimit := x.t.cfg.PerNeighbour - reservedTunnels
	if !q.gateway && (!x.accepted.take(from, limit) || !x.t.neighbours.take(from, neighbourLimit)) {
		return false
	}
	return q.endpoint || (x.accepted.take(q.nextRouter, limit) && x.t.neighbours.take(q.nextRouter, neighbourLimit))
}

// join makes us a hop of a tunnel until it expires.
func (x *transits) join(from i2p.Hash, q request, keys *hopKeys) bool {
	hop := &transit{x: x, from: from, next: q.nextRouter, number: q.nextID, layer: newLayer(keys)}
	if q.gateway {
		hop.packer = newPacker(hop.forward)
	}
	if q.endpoint {
		hop.assembler = &assembler{
			deliver:    hop.deliver,
			limit:      maxEndpointFragments,
			shared:     &x.fragments,
			incomplete: &x.t.drops.incomplete,
		}
	}
	if !x.t.add(q.receiveID, hop) {
		return false
	}
	x.count.Add(1)
	time.AfterFunc(transitLifetime, func() {
		x.t.remove(q.receiveID)
		x.count.Add(-1)
		hop.mu.Lock()
		defer hop.mu.Unlock()
		if hop.assembler != nil {
			hop.assembler.close()
		}
	})
	return true
}

// flush sends gateways' partly filled tunnel messages. I2NP messages that arrive before it runs
// share a tunnel message.
func (x *transits) flush() {
	for {
		select {
		case <-x.t.ctx.Done():
			return
		case hop := <-x.flushQueue:
			hop.mu.Lock()
			hop.flushQueued = false
			_ = hop.packer.flush()
			hop.mu.Unlock()
		}
	}
}

// take reports whether size bytes fit into the transit bandwidth, and counts a drop if not.
func (x *transits) take(size int) bool {
	ok := x.load.take(size, x.cfg.Bandwidth)
	if !ok {
		x.t.drops.transitLimit.Add(1)
	}
	return ok
}

// expired reports whether m has expired, and counts a drop if so.
func (x *transits) expired(m i2np.Message) bool {
	expired := time.Since(m.Expires) > maxClockSkew
	if expired {
		x.t.drops.expired.Add(1)
	}
	return expired
}

// A transit is our hop of another router's tunnel.
type transit struct {
	x      *transits
	from   i2p.Hash // the previous hop; zero for a gateway
	next   i2p.Hash
	number uint32 // the tunnel's ID at the next hop

	mu          sync.Mutex
	layer       layer
	packer      *packer    // nil unless this hop is a gateway
	flushQueued bool       // the hop is queued for flush
	assembler   *assembler // nil unless this hop is an endpoint
	nextDecoyAt time.Time  // the next message after this time is marked urgent
}

// data adds our layer to a tunnel message and forwards it. At an endpoint that is the last layer.
func (hop *transit) data(from i2p.Hash, b []byte) {
	t := hop.x.t
	if hop.packer != nil {
		t.drops.unknownTunnel.Add(1)
		return
	}
	// Check the replay filter before the bandwidth limit, since our own tunnels have no such limit.
	if !t.admit(from, hop.from, b) || !hop.x.take(len(b)) {
		return
	}
	hop.mu.Lock()
	defer hop.mu.Unlock()
	if hop.assembler == nil {
		_ = hop.forward(b)
		return
	}
	hop.layer.encrypt(b)
	if hop.assembler.read(b) != nil {
		t.drops.invalid.Add(1)
	}
}

// gateway packs a message into the tunnel that begins here.
func (hop *transit) gateway(m i2np.Message) {
	if hop.packer == nil {
		hop.x.t.drops.unknownTunnel.Add(1)
		return
	}
	if hop.x.expired(m) || !hop.x.take(m.Size()) {
		return
	}
	hop.mu.Lock()
	defer hop.mu.Unlock()
	if hop.packer.add(target{}, m) != nil || hop.flushQueued {
		return
	}
	select {
	case hop.x.flushQueue <- hop:
		hop.flushQueued = true
	default:
		_ = hop.packer.flush()
	}
}

func (hop *transit) forward(b []byte) error {
	binary.BigEndian.PutUint32(b, hop.number)
	hop.layer.encrypt(b)
	m := dataMessage(b)
	// The next hop can see from the expirations that tests of our own tunnels overtake a queue. As
	// a decoy, messages of a transit tunnel overtake it equally often.
	m.Urgent = m.Expires.After(hop.nextDecoyAt)
	if m.Urgent {
		hop.nextDecoyAt = m.Expires.Add(between(minTestInterval, maxTestInterval))
	}
	return hop.x.t.cfg.Router.Send(hop.next, m)
}

// deliver forwards a message that leaves a tunnel at its endpoint.
func (hop *transit) deliver(to target, m i2np.Message) {
	if hop.x.expired(m) {
		return
	}
	router := hop.x.t.cfg.Router
	switch to.delivery {
	case toTunnel:
		_ = router.Send(to.router, GatewayMessage(to.tunnel, m))
	case toRouter:
		_ = router.Send(to.router, m)
	case toEnd:
		_ = router.Send(hop.x.t.self, m)
	}
}

// ivAndBlock returns the value that the replay filter stores for a tunnel message: its IV XOR the
// first block, which no sender can change without corrupting the rest.
func ivAndBlock(b []byte) (v [dataOffset - ivOffset]byte) {
	for i := range v {
		v[i] = b[ivOffset+i] ^ b[dataOffset+i]
	}
	return v
}

// A meter measures transit traffic, and limits it to its share.
type meter struct {
	mu        sync.Mutex
	updatedAt time.Time
	average   float64 // bytes per second, over about the last loadWindow
	burst     float64 // remaining burst, in bytes
}

const loadWindow = 15 * time.Second

// take counts size bytes, or returns false if that exceeds rate, in bytes per second.
func (m *meter) take(size, rate int) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.advanceLocked(rate)
	m.average += float64(size) / loadWindow.Seconds()
	if m.burst < float64(size) {
		return false
	}
	m.burst -= float64(size)
	return true
}

// utilisation returns the fraction of rate that is in use.
func (m *meter) utilisation(rate int) float64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.advanceLocked(rate)
	return m.average / float64(rate)
}

func (m *meter) advanceLocked(rate int) {
	now := time.Now()
	seconds := min(now.Sub(m.updatedAt), time.Minute).Seconds() // the first call also counts as a minute
	m.updatedAt = now
	m.average *= math.Exp(-seconds / loadWindow.Seconds())
	m.burst = min(m.burst+seconds*float64(rate), float64(max(rate, 1<<16)))
}
