package samconform

import (
	"strings"
)

const accepting = "SAM Virtual Streams : ACCEPT"

var acceptRows = []row{
	{accepting, "3.0", "an immediate OK, then a line with the caller's Destination", onPair(func(c *check, a, b *session) {
		far := c.accept(b, "")
		near := c.connect(a, b.public, "")
		far.expectCaller(a, "")
		c.exchange(near, far, 100)
	}), ""},
	{accepting, "3.0", "on 3.1 the line has the Destination alone", onPair(func(c *check, a, b *session) {
		far := c.acceptAs("3.1", b, "")
		c.connect(a, b.public, "")
		if r := far.readReply(); r.line != a.public {
			c.fail("%s; want the Destination and nothing after it", r)
		}
	}), ""},
	{accepting, "3.2", "on 3.2 the line has FROM_PORT and TO_PORT after the Destination", onPair(func(c *check, a, b *session) {
		far := c.acceptAs("3.2", b, "")
		c.connect(a, b.public, "")
		far.expectCaller(a, "FROM_PORT=0 TO_PORT=0")
	}), ""},
	{accepting, "3.0", "SILENT=false is the default", onPair(func(c *check, a, b *session) {
		far := c.accept(b, "SILENT=false")
		c.connect(a, b.public, "SILENT=false")
		far.expectCaller(a, "")
	}), ""},
	{accepting, "3.0", "SILENT=true: neither OK nor a line, only the stream's bytes", onPair(func(c *check, a, b *session) {
		far := c.hello(newest)
		far.sendLine("STREAM ACCEPT ID=%s SILENT=true", b.id)
		far.expectSilence("after a silent ACCEPT")
		near := c.connect(a, b.public, "")
		c.exchange(near, far, 100)
	}), ""},
	{accepting, "3.0", "an unknown ID is INVALID_ID, and the socket is closed", func(c *check) {
		d := c.hello("3.0")
		d.requestLocal("STREAM ACCEPT ID=%s", newID()).is("STREAM STATUS", "RESULT=INVALID_ID")
		d.expectClose("after INVALID_ID")
	}, ""},
	{accepting, "3.0", "SILENT=true and an unknown ID: the socket is closed", func(c *check) {
		d := c.hello("3.0")
		d.sendLine("STREAM ACCEPT ID=%s SILENT=true", newID())
		d.expectClose("after a silent ACCEPT with an unknown ID")
	}, ""},
	{accepting, "3.0", "a missing ID is an error", func(c *check) {
		c.hello(newest).requestLocal("STREAM ACCEPT").refusedOrClosed("STREAM STATUS")
	}, java + ": I2P_ERROR"},
	{accepting, "3.0", "the ID of a session of another style is an error", func(c *check) {
		c.hello(newest).requestLocal("STREAM ACCEPT ID=%s", c.pair(newest, "DATAGRAM").a.id).wantError("STREAM STATUS")
	}, java + ": I2P_ERROR"},
	{accepting, "3.2", "several ACCEPTs wait concurrently, and each takes one stream", onPair(func(c *check, a, b *session) {
		waiting := []*conn{c.accept(b, ""), c.accept(b, ""), c.accept(b, "")}
		c.checkAllAccept(a, b, waiting)
	}), ""},
	{accepting, "3.0", "several ACCEPTs wait concurrently on 3.0 too", onPair(func(c *check, a, b *session) {
		c.checkAllAccept(a, b, []*conn{c.acceptAs("3.0", b, ""), c.acceptAs("3.0", b, "")})
	}), "as Java I2P and i2pd do; in the specification it is ALREADY_ACCEPTING"},
	{accepting, "3.0", "after a stream was accepted another ACCEPT takes the next", onPair(func(c *check, a, b *session) {
		for range 3 {
			near, far := c.stream(a, b)
			c.exchange(near, far, 10)
		}
	}), ""},
	{accepting, "3.0", "an ACCEPT whose socket was closed takes no stream", onPair(func(c *check, a, b *session) {
		c.accept(b, "").Close()
		far := c.accept(b, "")
		near := c.connect(a, b.public, "")
		far.expectCaller(a, "")
		c.exchange(near, far, 10)
	}), ""},
	{accepting, "3.0", "ACCEPT while a FORWARD is active is an error", onPair(func(c *check, _, b *session) {
		c.forward(b, c.listen(), "")
		c.hello(newest).requestLocal("STREAM ACCEPT ID=%s", b.id).wantError("STREAM STATUS")
	}), ""},
	{accepting, "3.0", "data sent before the accepting side has read is not lost", onPair(func(c *check, a, b *session) {
		far := c.accept(b, "")
		near := c.connect(a, b.public, "")
		text := randomLetters(50000)
		near.writeRaw(text)
		far.expectCaller(a, "")
		far.expectBytes(text)
	}), ""},
}

// checkAllAccept opens one stream for each pending ACCEPT and checks that each stream arrives at
// exactly one of them.
func (c *check) checkAllAccept(a, b *session, waiting []*conn) {
	sent := map[string]bool{}
	for range waiting {
		token := newToken()
		c.connect(a, b.public, "").writeRaw(token)
		sent[token] = true
	}
	for _, far := range waiting {
		far.expectCaller(a, "")
		r := far.readReply()
		if !sent[r.line+"\n"] {
			c.fail("an accepted stream carried %s, want one of the tokens sent", strings.TrimSpace(r.String()))
		}
		delete(sent, r.line+"\n")
	}
}
