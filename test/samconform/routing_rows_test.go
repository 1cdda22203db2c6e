package samconform

import "fmt"

// routingRows test how a PRIMARY session routes traffic to its subsessions.
var routingRows = []row{
	{adding, "3.3", "a stream goes to the STREAM subsession with its to-port, else to the one with LISTEN_PORT=0", onPrimary(func(c *check, p, q *session) {
		from := q.add("STREAM", "")
		for _, to := range []struct{ options, port string }{{"", "9"}, {"FROM_PORT=1", "1"}, {"FROM_PORT=2 LISTEN_PORT=2", "2"}} {
			far := c.accept(p.add("STREAM", to.options), "")
			c.addCleanup(func() { far.Close() })
			near := c.connect(from, p.public, "TO_PORT="+to.port)
			far.expectCaller(from, "FROM_PORT=0 TO_PORT="+to.port)
			c.exchange(near, far, 10)
		}
	}), ""},
	{adding, "3.3", "FROM_PORT and TO_PORT of a STREAM subsession apply to its streams", onPrimary(func(c *check, p, q *session) {
		far := c.accept(p.add("STREAM", ""), "")
		from := q.add("STREAM", "FROM_PORT=44 TO_PORT=55")
		c.connect(from, p.public, "")
		far.expectCaller(from, "FROM_PORT=44 TO_PORT=55")
	}), ""},
	{adding, "3.3", "FORWARD of a subsession receives only its streams", onPrimary(func(c *check, p, q *session) {
		l, other := c.listen(), c.accept(p.add("STREAM", ""), "")
		c.forward(p.add("STREAM", "FROM_PORT=80"), l, "")
		from := q.add("STREAM", "")
		c.connect(from, p.public, "TO_PORT=80")
		l.next().expectCaller(from, "FROM_PORT=0 TO_PORT=80")
		c.connect(from, p.public, "TO_PORT=81")
		other.expectCaller(from, "FROM_PORT=0 TO_PORT=81")
	}), ""},
	{adding, "3.3", "a datagram goes to the DATAGRAM subsession with its to-port, else to the one with LISTEN_PORT=0", onPrimary(func(c *check, p, q *session) {
		one, rest := c.socket(), c.socket()
		p.add("DATAGRAM", one.forwardOptions("FROM_PORT=1"))
		p.add("DATAGRAM", rest.forwardOptions(""))
		from := q.add("DATAGRAM", c.socket().forwardOptions(""))
		c.checkRouting(from, p, "TO_PORT=1", one.receiveWithHeader)
		c.checkRouting(from, p, "TO_PORT=2", rest.receiveWithHeader)
	}), ""},
	{adding, "3.3", "datagrams and raw datagrams go to subsessions of their styles", onPrimary(func(c *check, p, q *session) {
		datagrams, raws := c.socket(), c.socket()
		p.add("DATAGRAM", datagrams.forwardOptions(""))
		p.add("RAW", raws.forwardOptions("HEADER=true"))
		c.checkRouting(q.add("DATAGRAM", c.socket().forwardOptions("")), p, "", datagrams.receiveWithHeader)
		c.checkRouting(q.add("RAW", c.socket().forwardOptions("")), p, "", raws.receiveWithHeader)
	}), ""},
	{adding, "3.3", "DATAGRAM2 and DATAGRAM3 go to subsessions of their styles", onPrimary(func(c *check, p, q *session) {
		two, three := c.socket(), c.socket()
		p.add("DATAGRAM2", two.forwardOptions(""))
		p.add("DATAGRAM3", three.forwardOptions(""))
		c.checkRouting(q.add("DATAGRAM2", c.socket().forwardOptions("")), p, "", two.receiveWithHeader)
		c.checkRouting(q.add("DATAGRAM3", c.socket().forwardOptions("")), p, "", three.receiveWithHeader)
	}), ""},
	{adding, "3.3", "a raw datagram goes to the RAW subsession with its protocol", onPrimary(func(c *check, p, q *session) {
		plain, own := c.socket(), c.socket()
		p.add("RAW", plain.forwardOptions("HEADER=true"))
		p.add("RAW", own.forwardOptions("HEADER=true LISTEN_PROTOCOL=77"))
		from := q.add("RAW", c.socket().forwardOptions(""))
		c.checkRouting(from, p, "PROTOCOL=77", own.receiveWithHeader).is("FORWARDED", "PROTOCOL=77")
		c.checkRouting(from, p, "", plain.receiveWithHeader).is("FORWARDED", "PROTOCOL=18")
	}), ""},
	{adding, "3.3", "RAW with LISTEN_PROTOCOL=0 receives every protocol that has no subsession", onPrimary(func(c *check, p, q *session) {
		all, own := c.socket(), c.socket()
		p.add("RAW", all.forwardOptions("HEADER=true LISTEN_PROTOCOL=0"))
		p.add("RAW", own.forwardOptions("HEADER=true LISTEN_PROTOCOL=77"))
		from := q.add("RAW", c.socket().forwardOptions(""))
		c.checkRouting(from, p, "PROTOCOL=78", all.receiveWithHeader).is("FORWARDED", "PROTOCOL=78")
		c.checkRouting(from, p, "PROTOCOL=77", own.receiveWithHeader).is("FORWARDED", "PROTOCOL=77")
	}), ""},
	{adding, "3.3", "datagrams that no subsession listens for are dropped", onPrimary(func(c *check, p, q *session) {
		u := c.socket()
		p.add("RAW", u.forwardOptions("LISTEN_PORT=5"))
		from := q.add("RAW", c.socket().forwardOptions(""))
		sender := c.socket()
		sender.send("3.3", from.id, p.public, "TO_PORT=6")("lost")
		c.deliver(sender.send("3.3", from.id, p.public, "TO_PORT=5"), u.receiveWithoutHeader, newToken(), "lost")
	}), ""},
	{adding, "3.3", "FROM_PORT, TO_PORT and PROTOCOL of a RAW subsession apply to the datagrams it sends", onPrimary(func(c *check, p, q *session) {
		u := c.socket()
		p.add("RAW", u.forwardOptions("HEADER=true LISTEN_PROTOCOL=0"))
		from := q.add("RAW", c.socket().forwardOptions("FROM_PORT=8 TO_PORT=9 PROTOCOL=10"))
		c.checkRouting(from, p, "", u.receiveWithHeader).is("FORWARDED", "FROM_PORT=8", "TO_PORT=9", "PROTOCOL=10")
	}), ""},
	{adding, "3.3", "streams and datagrams of one Destination concurrently", onPrimary(func(c *check, p, q *session) {
		u := c.socket()
		far := c.accept(p.add("STREAM", ""), "")
		p.add("DATAGRAM", u.forwardOptions(""))
		from := q.add("STREAM", "")
		near := c.connect(from, p.public, "")
		far.expectCaller(from, "")
		c.checkRouting(q.add("DATAGRAM", c.socket().forwardOptions("")), p, "", u.receiveWithHeader).wantSender(q.public, "FROM_PORT=0 TO_PORT=0")
		c.exchange(near, far, 1000)
	}), ""},
}

// checkRouting sends a datagram from a subsession through the UDP port, and checks that it arrives
// at receive.
func (c *check) checkRouting(from, to *session, options string, receive receiveFunc) reply {
	return c.deliver(c.socket().send("3.3", from.id, to.public, options), receive, fmt.Sprintf("routed %s", newToken()), "")
}
