package samconform

import (
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
)

var ids atomic.Int64

// newID returns a unique session ID.
func newID() string { return fmt.Sprintf("conform-%d", ids.Add(1)) }

// A session is a SAM session available to a row, with its control connection.
type session struct {
	*conn
	id, private, public string
}

// create opens a session of the given style on a new connection. It gets a new Destination unless
// options has a DESTINATION.
func (c *check) create(version, style, options string) *session {
	return c.createExactly(version, style, c.site.addTo(options))
}

// createExactly is like create, but never adds a site's keys.
func (c *check) createExactly(version, style, options string) *session {
	d, id := c.hello(version), newID()
	r := d.request("%s", c.createLine(style, id, options)).is("SESSION STATUS", "RESULT=OK", "DESTINATION")
	return &session{d, id, r.options["DESTINATION"], c.destinationOf(r.options["DESTINATION"])}
}

// createLine returns a SESSION CREATE command that includes the target's params.
func (c *check) createLine(style, id, options string) string {
	return fmt.Sprintf("SESSION CREATE STYLE=%s ID=%s %s%s %s", style, id, withDefaultDestination(options), c.params, options)
}

func withDefaultDestination(options string) string {
	if parse(nil, "SESSION CREATE "+options).has("DESTINATION") {
		return ""
	}
	return "DESTINATION=TRANSIENT SIGNATURE_TYPE=7 "
}

// A pair is two sessions of one style that can reach each other. Only one row uses it at a time.
type pair struct{ a, b *session }

// pools holds idle pairs, keyed by version and style. Rows reuse them, because creating a session
// takes seconds, and 20 s on real routers.
type pools struct {
	mu   sync.Mutex
	idle map[string][]pair
}

func (p *pools) take(key string) (pair, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	idle := p.idle[key]
	if len(idle) == 0 {
		return pair{}, false
	}
	p.idle[key] = idle[1:]
	return idle[0], true
}

func (p *pools) put(key string, sessions pair) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.idle == nil {
		p.idle = map[string][]pair{}
	}
	p.idle[key] = append(p.idle[key], sessions)
}

func (p *pools) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, idle := range p.idle {
		for _, two := range idle {
			two.a.Close()
			two.b.Close()
		}
	}
	p.idle = nil
}

// pair lends two sessions to the row. They return to the pool when the row finishes, unless it
// failed or marked them dirty.
func (c *check) pair(version, style string) pair {
	key := version + " " + style
	two, ok := c.pools.take(key)
	if !ok {
		two = c.newPair(version, style)
	}
	two.a.c, two.b.c = c, c
	c.addCleanup(func() {
		if c.dirty || c.site != nil {
			two.a.Close()
			two.b.Close()
			return
		}
		c.pools.put(key, two)
	})
	return two
}

// newPair concurrently opens two sessions whose connections outlive the row. Each has its own
// check, because a check must fail in its own goroutine.
func (c *check) newPair(version, style string) pair {
	var sides [2]*check
	var created [2]*session
	var wg sync.WaitGroup
	for i := range sides {
		side := &check{target: c.target, ctx: c.ctx}
		sides[i] = side
		options := c.site.addTo("")
		wg.Go(func() { runIsolated(func() { created[i] = side.createExactly(version, style, options) }) })
	}
	wg.Wait()
	for _, side := range sides {
		if side.failure != "" {
			c.addCleanup(sides[0].runCleanups)
			c.addCleanup(sides[1].runCleanups)
			c.fail("cannot create a session for the row: %s", side.failure)
		}
	}
	two := pair{created[0], created[1]}
	c.awaitReachable(style, two.a, two.b)
	c.awaitReachable(style, two.b, two.a)
	return two
}

// awaitReachable waits until the session from can look up the session to. A bridge may publish a
// STREAM session only after a STREAM ACCEPT.
func (c *check) awaitReachable(style string, from, to *session) {
	if style == "STREAM" {
		defer c.accept(to, "").closeAndWait()
	}
	own := from.c
	from.c = c
	defer func() { from.c = own }()
	lookup := "NAMING LOOKUP NAME=" + b32(to.public)
	if c.site != nil { // these pairs are used immediately, and a plain lookup would not reach the netDB
		lookup += " OPTIONS=true"
	}
	c.until("the session's Destination to be published", func() bool {
		from.sendLine("%s", lookup)
		return from.skipDatagrams().has("RESULT=OK")
	})
}

// skipDatagrams returns the next reply that is not a datagram. A site outlives its sessions, so a new one
// can receive what an earlier row has resent.
func (s *session) skipDatagrams() reply {
	for {
		r := s.readReply()
		if r.verb != "RAW RECEIVED" && r.verb != "DATAGRAM RECEIVED" {
			return r
		}
		size, err := strconv.Atoi(r.options["SIZE"])
		s.c.must(err)
		_, err = s.in.Discard(size)
		s.c.must(err)
	}
}
