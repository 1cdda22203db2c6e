package samconform

import (
	"fmt"
	"strings"
	"time"
)

const rawSection = "SAM Anonymous (Raw) Datagrams"

var rawRows = []row{
	{v1Sending, "3.1", "RAW SEND on the control socket arrives as RAW RECEIVED with SIZE", onRaws("3.1", func(c *check, a, b *session) {
		c.deliver(a.send("RAW", b.public, ""), b.controlReceiver("RAW"), newToken(), "").
			is("RAW RECEIVED", "!DESTINATION", "!FROM_PORT", "!TO_PORT", "!PROTOCOL")
	}), ""},
	{rawSection, "3.2", "on 3.2 RAW RECEIVED has FROM_PORT, TO_PORT and PROTOCOL, which is 18", onRaws(newest, func(c *check, a, b *session) {
		c.deliver(a.send("RAW", b.public, ""), b.controlReceiver("RAW"), newToken(), "").
			is("RAW RECEIVED", "FROM_PORT=0", "TO_PORT=0", "PROTOCOL=18")
	}), ""},
	{v1Sending, "3.2", "FROM_PORT and TO_PORT of RAW SEND arrive", onRaws(newest, func(c *check, a, b *session) {
		c.deliver(a.send("RAW", b.public, "FROM_PORT=1 TO_PORT=2"), b.controlReceiver("RAW"), newToken(), "").
			is("RAW RECEIVED", "FROM_PORT=1", "TO_PORT=2")
	}), ""},
	{v1Sending, "3.2", "PROTOCOL of RAW SEND arrives at a session with that PROTOCOL", func(c *check) {
		two := c.pair(newest, "RAW")
		b := c.create(newest, "RAW", "PROTOCOL=199")
		c.awaitReachable("RAW", two.a, b)
		c.deliver(two.a.send("RAW", b.public, "PROTOCOL=199"), b.controlReceiver("RAW"), newToken(), "").is("RAW RECEIVED", "PROTOCOL=199")
	}, ""},
	{"I2CP Ports and Protocol", "3.2", "PROTOCOL, FROM_PORT and TO_PORT of SESSION CREATE are the defaults for its raw datagrams", func(c *check) {
		a, b := c.create(newest, "RAW", "PROTOCOL=77 FROM_PORT=3 TO_PORT=4"), c.create(newest, "RAW", "PROTOCOL=77")
		c.awaitReachable("RAW", a, b)
		c.deliver(a.send("RAW", b.public, ""), b.controlReceiver("RAW"), newToken(), "").
			is("RAW RECEIVED", "PROTOCOL=77", "FROM_PORT=3", "TO_PORT=4")
	}, ""},
	{v1Sending, "3.3", "RAW SEND accepts SEND_TAGS, TAG_THRESHOLD, EXPIRES and SEND_LEASESET", onRaws(newest, func(c *check, a, b *session) {
		c.deliver(a.send("RAW", b.public, "SEND_TAGS=1 TAG_THRESHOLD=1 EXPIRES=60 SEND_LEASESET=false"), b.controlReceiver("RAW"), newToken(), "")
	}), ""},
	{rawSection, "3.1", "a raw datagram of 1 byte", onRaws(newest, func(c *check, a, b *session) {
		c.deliver(a.send("RAW", b.public, ""), b.controlReceiver("RAW"), "!", "")
	}), ""},
	{rawSection, "3.1", "a raw datagram of 11,000 bytes", checkDatagramSize("RAW", 11000), ""},
	{rawSection, "3.1", "a raw datagram of 32,768 bytes, the maximum", checkDatagramSize("RAW", 32768), ""},
	{rawSection, "3.1", "a raw datagram of 32,769 bytes is not sent", checkInvalidSize("RAW", 32769), ""},
	{rawSection, "3.1", "an empty raw datagram is not sent", checkInvalidSize("RAW", 0), ""},
	{udpSend, "3.0", "a raw datagram to the UDP port", onRaws("3.1", func(c *check, a, b *session) {
		c.deliver(c.socket().send("3.0", a.id, b.public, ""), b.controlReceiver("RAW"), newToken(), "").is("RAW RECEIVED")
	}), ""},
	{udpSend, "3.2", "FROM_PORT, TO_PORT and PROTOCOL in the header line", func(c *check) {
		two := c.pair(newest, "RAW")
		b := c.create(newest, "RAW", "PROTOCOL=201")
		c.awaitReachable("RAW", two.a, b)
		c.deliver(c.socket().send("3.2", two.a.id, b.public, "FROM_PORT=5 TO_PORT=6 PROTOCOL=201"), b.controlReceiver("RAW"), newToken(), "").
			is("RAW RECEIVED", "FROM_PORT=5", "TO_PORT=6", "PROTOCOL=201")
	}, ""},
	{udpForwarding, "3.0", "with PORT and HOST raw datagrams are forwarded unchanged", forwardsRaw(""), ""},
	{udpForwarding, "3.2", "HEADER=false is the default", forwardsRaw("HEADER=false"), ""},
	{udpForwarding, "3.2", "HEADER=true: forwarded after a line FROM_PORT=nnn TO_PORT=nnn PROTOCOL=nnn", func(c *check) {
		two := c.pair(newest, "RAW")
		b, u := c.createForwarded(newest, "RAW", "HEADER=true")
		c.awaitReachable("RAW", two.a, b)
		r := c.deliver(two.a.send("RAW", b.public, "FROM_PORT=1 TO_PORT=2"), u.receiveWithHeader, newToken(), "")
		if r.line != "FORWARDED FROM_PORT=1 TO_PORT=2 PROTOCOL=18" {
			c.fail("%s; want FROM_PORT=1 TO_PORT=2 PROTOCOL=18", r)
		}
	}, ""},
	forbiddenProtocol(6), forbiddenProtocol(17), forbiddenProtocol(256),
}

// onRaws runs the row with two RAW sessions.
func onRaws(version string, f func(c *check, a, b *session)) func(*check) {
	return func(c *check) {
		two := c.pair(version, "RAW")
		f(c, two.a, two.b)
	}
}

func forwardsRaw(options string) func(*check) {
	return func(c *check) {
		two := c.pair(newest, "RAW")
		b, u := c.createForwarded(newest, "RAW", options)
		c.awaitReachable("RAW", two.a, b)
		token := newToken()
		c.deliver(two.a.send("RAW", b.public, ""), func(wait time.Duration) (reply, string, bool) {
			r, body, ok := u.receiveWithoutHeader(wait)
			if strings.HasSuffix(body, token) && body != token {
				c.fail("payload is preceded by %s, want no header", body[:len(body)-len(token)])
			}
			return r, body, ok
		}, token, "")
	}
}

// forbiddenProtocol returns a row that sends RAW SEND with a forbidden PROTOCOL. The bridge may
// close the connection.
func forbiddenProtocol(p int) row {
	return row{creation, "3.2", fmt.Sprintf("RAW SEND with PROTOCOL=%d is not sent", p), func(c *check) {
		two := c.pair(newest, "RAW")
		c.dirty = true
		two.a.send("RAW", two.b.public, fmt.Sprintf("PROTOCOL=%d", p))("lost")
		r := two.a.readReplyWithin(c.resendInterval)
		if r.closed {
			return
		}
		if r.readErr == "" {
			r.wantError("RAW STATUS")
			if two.a.readReplyWithin(c.resendInterval).closed {
				return
			}
		}
		c.deliver(two.a.send("RAW", two.b.public, ""), two.b.controlReceiver("RAW"), newToken(), "lost")
	}, ""}
}
