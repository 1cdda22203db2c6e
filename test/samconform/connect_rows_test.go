package samconform

import "fmt"

const connecting = "SAM Virtual Streams : CONNECT"

var connectRows = []row{
	{connecting, "3.0", "DESTINATION in base64: RESULT=OK, then bytes both ways", onPair(func(c *check, a, b *session) {
		near, far := c.stream(a, b)
		c.exchange(near, far, 20000)
	}), ""},
	{connecting, "3.1", "DESTINATION may be a b32 address", onPair(func(c *check, a, b *session) {
		far := c.accept(b, "")
		near := c.connect(a, b32(b.public), "")
		far.expectCaller(a, "")
		c.exchange(near, far, 100)
	}), ""},
	{connecting, "3.1", "DESTINATION may be a host name", func(c *check) {
		if c.host == "" {
			c.skip("no host name is known on this network")
		}
		two := c.pair(newest, "STREAM")
		c.connect(two.a, c.host, "")
	}, ""},
	{connecting, "3.0", "SILENT=true: no line, only the stream's bytes", onPair(func(c *check, a, b *session) {
		far := c.accept(b, "")
		near := c.hello(newest)
		near.sendLine("STREAM CONNECT ID=%s DESTINATION=%s SILENT=true", a.id, b.public)
		far.expectCaller(a, "")
		c.exchange(near, far, 100)
	}), ""},
	{connecting, "3.0", "SILENT=true and an unknown Destination: the socket is closed without a line", onPair(func(c *check, a, _ *session) {
		d := c.hello(newest)
		d.sendLine("STREAM CONNECT ID=%s DESTINATION=%s SILENT=true", a.id, unknownDest("silent"))
		d.expectEOF("after a silent CONNECT to an unknown Destination")
	}), ""},
	{connecting, "3.0", "data after the command in the same packet belongs to the stream", onPair(func(c *check, a, b *session) {
		far, token := c.accept(b, ""), newToken()
		near := c.hello(newest)
		near.writeRaw(fmt.Sprintf("STREAM CONNECT ID=%s DESTINATION=%s\n%s", a.id, b.public, token))
		near.readReply().is("STREAM STATUS", "RESULT=OK")
		far.expectCaller(a, "")
		far.expectBytes(token)
	}), ""},
	{connecting, "3.0", "an unknown ID is INVALID_ID, and the socket is closed", func(c *check) {
		d := c.hello("3.0")
		d.requestLocal("STREAM CONNECT ID=%s DESTINATION=%s", newID(), unknownDest("id")).is("STREAM STATUS", "RESULT=INVALID_ID")
		d.expectClose("after INVALID_ID")
	}, ""},
	{connecting, "3.0", "a malformed DESTINATION is INVALID_KEY, and the socket is closed", onPair(func(c *check, a, _ *session) {
		d := c.hello(newest)
		d.requestLocal("STREAM CONNECT ID=%s DESTINATION=rubbish~", a.id).is("STREAM STATUS", "RESULT=INVALID_KEY")
		d.expectClose("after INVALID_KEY")
	}), ""},
	{connecting, "3.0", "an unreachable Destination is CANT_REACH_PEER, and the socket is closed", onPair(func(c *check, a, _ *session) {
		d := c.hello(newest)
		d.request("STREAM CONNECT ID=%s DESTINATION=%s", a.id, unknownDest("nowhere")).
			is("STREAM STATUS", "RESULT=CANT_REACH_PEER|PEER_NOT_FOUND|TIMEOUT")
		d.expectClose("after CANT_REACH_PEER")
	}), ""},
	{connecting, "3.1", "an unknown b32 address is an error, and the socket is closed", onPair(func(c *check, a, _ *session) {
		d := c.hello(newest)
		d.request("STREAM CONNECT ID=%s DESTINATION=%s", a.id, unknownB32("connect")).wantError("STREAM STATUS")
		d.expectClose("after the error")
	}), ""},
	{connecting, "3.0", "a missing DESTINATION is an error", onPair(func(c *check, a, _ *session) {
		c.hello(newest).requestLocal("STREAM CONNECT ID=%s", a.id).wantError("STREAM STATUS")
	}), java + ": I2P_ERROR"},
	{connecting, "3.0", "a missing ID is an error", func(c *check) {
		c.hello(newest).requestLocal("STREAM CONNECT DESTINATION=%s", unknownDest("x")).wantError("STREAM STATUS")
	}, java + ": I2P_ERROR"},
	{connecting, "3.0", "the ID of a session of another style is an error", func(c *check) {
		two := c.pair(newest, "DATAGRAM")
		c.hello(newest).request("STREAM CONNECT ID=%s DESTINATION=%s", two.a.id, two.b.public).wantError("STREAM STATUS")
	}, java + ": I2P_ERROR"},
	{connecting, "3.0", "CONNECT on the session's own control socket is an error", onPair(func(c *check, a, b *session) {
		c.dirty = true
		a.request("STREAM CONNECT ID=%s DESTINATION=%s", a.id, b.public).errorOrClosed()
	}), java + ": I2P_ERROR"},
	{connecting, "3.2", "FROM_PORT and TO_PORT arrive at the other end", onPair(func(c *check, a, b *session) {
		far := c.accept(b, "")
		c.connect(a, b.public, "FROM_PORT=1234 TO_PORT=65535")
		far.expectCaller(a, "FROM_PORT=1234 TO_PORT=65535")
	}), ""},
	{connecting, "3.2", "FROM_PORT and TO_PORT default to 0", onPair(func(c *check, a, b *session) {
		far := c.accept(b, "")
		c.connect(a, b.public, "")
		far.expectCaller(a, "FROM_PORT=0 TO_PORT=0")
	}), ""},
	{"I2CP Ports and Protocol", "3.2", "the ports of SESSION CREATE are the defaults for its streams", func(c *check) {
		s := c.create(newest, "STREAM", "FROM_PORT=4711 TO_PORT=4712")
		two := c.pair(newest, "STREAM")
		far := c.accept(two.b, "")
		c.connect(s, two.b.public, "")
		far.expectCaller(s, "FROM_PORT=4711 TO_PORT=4712")
		far = c.accept(two.b, "")
		c.connect(s, two.b.public, "TO_PORT=5")
		far.expectCaller(s, "FROM_PORT=4711 TO_PORT=5")
	}, ""},
	{connecting, "3.2", "FROM_PORT=65536 is an error", onPair(func(c *check, a, b *session) {
		c.hello(newest).request("STREAM CONNECT ID=%s DESTINATION=%s FROM_PORT=65536", a.id, b.public).wantError("STREAM STATUS")
	}), ""},
	{connecting, "3.2", "TO_PORT=smtp is an error", onPair(func(c *check, a, b *session) {
		c.hello(newest).request("STREAM CONNECT ID=%s DESTINATION=%s TO_PORT=smtp", a.id, b.public).wantError("STREAM STATUS")
	}), ""},
	{"SAM Virtual Streams", "3.0", "an unknown STREAM command is an error", onPair(func(c *check, a, _ *session) {
		c.hello(newest).requestLocal("STREAM SWIM ID=%s", a.id).refusedOrClosed("STREAM STATUS")
	}), java + ": I2P_ERROR"},
}

// onPair runs the row with two STREAM sessions.
func onPair(f func(c *check, a, b *session)) func(*check) {
	return func(c *check) {
		two := c.pair(newest, "STREAM")
		f(c, two.a, two.b)
	}
}
