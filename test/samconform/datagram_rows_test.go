package samconform

import (
	"fmt"
	"strings"
)

const (
	v1Sending     = "DATAGRAM SEND, RAW SEND (V1/V2 Compatible Datagram Handling)"
	receiving     = "SAM Repliable Datagrams : Receiving a Datagram"
	udpSend       = "Sending Repliable or Raw Datagrams"
	udpForwarding = "Forwarding Raw or Repliable Datagrams"
)

var datagramRows = []row{
	{v1Sending, "3.0", "DATAGRAM SEND on the control socket arrives as DATAGRAM RECEIVED with DESTINATION and SIZE", onDatagrams("3.1", func(c *check, a, b *session) {
		c.deliver(a.send("DATAGRAM", b.public, ""), b.controlReceiver("DATAGRAM"), newToken(), "").
			is("DATAGRAM RECEIVED", "DESTINATION="+a.public, "!FROM_PORT", "!TO_PORT")
	}), ""},
	{receiving, "3.2", "on 3.2 DATAGRAM RECEIVED has FROM_PORT and TO_PORT", onDatagrams("3.2", func(c *check, a, b *session) {
		c.deliver(a.send("DATAGRAM", b.public, ""), b.controlReceiver("DATAGRAM"), newToken(), "").
			is("DATAGRAM RECEIVED", "DESTINATION="+a.public, "FROM_PORT=0", "TO_PORT=0")
	}), ""},
	{v1Sending, "3.2", "FROM_PORT and TO_PORT of DATAGRAM SEND arrive", onDatagrams(newest, func(c *check, a, b *session) {
		c.deliver(a.send("DATAGRAM", b.public, "FROM_PORT=1000 TO_PORT=65535"), b.controlReceiver("DATAGRAM"), newToken(), "").
			is("DATAGRAM RECEIVED", "FROM_PORT=1000", "TO_PORT=65535")
	}), ""},
	{"I2CP Ports and Protocol", "3.2", "FROM_PORT and TO_PORT of SESSION CREATE are the defaults for its datagrams", func(c *check) {
		s, two := c.create(newest, "DATAGRAM", "FROM_PORT=21 TO_PORT=22"), c.pair(newest, "DATAGRAM")
		c.deliver(s.send("DATAGRAM", two.b.public, ""), two.b.controlReceiver("DATAGRAM"), newToken(), "").
			is("DATAGRAM RECEIVED", "FROM_PORT=21", "TO_PORT=22")
		c.deliver(s.send("DATAGRAM", two.b.public, "TO_PORT=23"), two.b.controlReceiver("DATAGRAM"), newToken(), "").
			is("DATAGRAM RECEIVED", "FROM_PORT=21", "TO_PORT=23")
	}, ""},
	{v1Sending, "3.3", "SEND_TAGS, TAG_THRESHOLD, EXPIRES and SEND_LEASESET are accepted", onDatagrams(newest, func(c *check, a, b *session) {
		c.deliver(a.send("DATAGRAM", b.public, "SEND_TAGS=10 TAG_THRESHOLD=5 EXPIRES=30 SEND_LEASESET=true"),
			b.controlReceiver("DATAGRAM"), newToken(), "").is("DATAGRAM RECEIVED")
	}), ""},
	{v1Sending, "3.1", "DESTINATION may be a b32 address", onDatagrams(newest, func(c *check, a, b *session) {
		c.deliver(a.send("DATAGRAM", b32(b.public), ""), b.controlReceiver("DATAGRAM"), newToken(), "")
	}), java},
	{v1Sending, "3.0", "a datagram of 1 byte", onDatagrams(newest, func(c *check, a, b *session) {
		c.deliver(a.send("DATAGRAM", b.public, ""), b.controlReceiver("DATAGRAM"), "!", "")
	}), ""},
	{v1Sending, "3.0", "a datagram of arbitrary bytes, including newlines and zeros", onDatagrams(newest, func(c *check, a, b *session) {
		c.deliver(a.send("DATAGRAM", b.public, ""), b.controlReceiver("DATAGRAM"), "\n\x00\xffDATAGRAM SEND\n"+newToken(), "")
	}), ""},
	{v1Sending, "3.0", "a datagram of 11,000 bytes", checkDatagramSize("DATAGRAM", 11000), ""},
	{udpSend, "3.0", "a datagram of 31,744 bytes, the maximum", checkDatagramSize("DATAGRAM", 31744), ""},
	{udpSend, "3.0", "a datagram of 31,745 bytes is not sent", checkInvalidSize("DATAGRAM", 31745), ""},
	{udpSend, "3.0", "an empty datagram is not sent", checkInvalidSize("DATAGRAM", 0), ""},
	{v1Sending, "3.0", "DATAGRAM SEND without SIZE, or with a bad one, closes the connection or is an error", func(c *check) {
		s := c.create(newest, "DATAGRAM", "")
		for _, size := range []string{"", "SIZE=-1", "SIZE=many"} {
			r := s.requestLocal("DATAGRAM SEND DESTINATION=%s %s", unknownDest("size"), size)
			if r.closed {
				return
			}
			r.wantError("DATAGRAM STATUS")
		}
	}, java + ": it closes the connection"},
	{v1Sending, "3.0", "DATAGRAM SEND to a malformed DESTINATION does not stop later ones", onDatagrams(newest, func(c *check, a, b *session) {
		a.send("DATAGRAM", "rubbish", "")("lost")
		c.deliver(a.send("DATAGRAM", b.public, ""), b.controlReceiver("DATAGRAM"), newToken(), "lost")
	}), ""},
	{v1Sending, "3.0", "the reply to the sender's Destination arrives", onDatagrams(newest, func(c *check, a, b *session) {
		r := c.deliver(a.send("DATAGRAM", b.public, ""), b.controlReceiver("DATAGRAM"), newToken(), "")
		c.deliver(b.send("DATAGRAM", r.options["DESTINATION"], ""), a.controlReceiver("DATAGRAM"), newToken(), "")
	}), ""},
}

// datagramUDPRows send through the bridge's UDP port or receive on a UDP port of the client.
var datagramUDPRows = []row{
	{udpSend, "3.0", "a datagram to the UDP port: 3.0 $nickname $destination", overUDP(newest, "3.0", ""), ""},
	{udpSend, "3.2", "the header line may begin with 3.1", overUDP(newest, "3.1", ""), ""},
	{udpSend, "3.2", "the header line may begin with 3.2", overUDP(newest, "3.2", ""), ""},
	{udpSend, "3.2", "the header line may begin with 3.3", overUDP(newest, "3.3", ""), ""},
	{udpSend, "3.2", "FROM_PORT and TO_PORT in the header line", overUDP(newest, "3.2", "FROM_PORT=77 TO_PORT=78"), ""},
	{udpSend, "3.3", "SEND_TAGS, TAG_THRESHOLD, EXPIRES and SEND_LEASESET in the header line",
		overUDP(newest, "3.3", "SEND_TAGS=10 TAG_THRESHOLD=5 EXPIRES=30 SEND_LEASESET=true"), ""},
	{udpSend, "3.1", "$destination may be a b32 address", onDatagrams(newest, func(c *check, a, b *session) {
		c.deliver(c.socket().send("3.0", a.id, b32(b.public), ""), b.controlReceiver("DATAGRAM"), newToken(), "")
	}), "Java I2P only, according to the specification"},
	{udpSend, "3.0", "an unknown nickname or a malformed header line does not affect later datagrams", onDatagrams(newest, func(c *check, a, b *session) {
		u := c.socket()
		u.send("3.0", newID(), b.public, "")("lost")
		u.send("9.9", a.id, b.public, "")("lost")
		u.send("\x00", "", "", "")("lost")
		c.deliver(u.send("3.0", a.id, b.public, ""), b.controlReceiver("DATAGRAM"), newToken(), "lost")
	}), ""},
	{udpSend, "3.0", "31,744 bytes to the UDP port", onDatagrams(newest, func(c *check, a, b *session) {
		c.deliver(c.socket().send("3.0", a.id, b.public, ""), b.controlReceiver("DATAGRAM"), randomLetters(31744), "")
	}), ""},
	{udpForwarding, "3.0", "with PORT and HOST datagrams are forwarded there, after a line with the sender's Destination", forwardsDatagrams("3.1", ""), ""},
	{udpForwarding, "3.2", "on 3.2 the header line has FROM_PORT and TO_PORT too", forwardsDatagrams(newest, "FROM_PORT=5 TO_PORT=6"), ""},
	{udpForwarding, "3.0", "HOST defaults to the address of the control socket", func(c *check) {
		u, two := c.socket(), c.pair(newest, "DATAGRAM")
		b := c.create(newest, "DATAGRAM", fmt.Sprintf("PORT=%d", u.port))
		c.awaitReachable("DATAGRAM", two.a, b)
		c.deliver(two.a.send("DATAGRAM", b.public, ""), u.receiveWithHeader, newToken(), "")
	}, ""},
	{udpForwarding, "3.0", "forwarded datagrams are not on the control socket", func(c *check) {
		u, two := c.socket(), c.pair(newest, "DATAGRAM")
		b := c.create(newest, "DATAGRAM", u.forwardOptions(""))
		c.awaitReachable("DATAGRAM", two.a, b)
		c.deliver(two.a.send("DATAGRAM", b.public, ""), u.receiveWithHeader, newToken(), "")
		b.expectSilence("on the control socket of a forwarding session")
	}, ""},
}

// onDatagrams runs the row with two DATAGRAM sessions.
func onDatagrams(version string, f func(c *check, a, b *session)) func(*check) {
	return func(c *check) {
		two := c.pair(version, "DATAGRAM")
		f(c, two.a, two.b)
	}
}

func checkDatagramSize(style string, size int) func(*check) {
	return func(c *check) {
		two := c.pair(newest, style)
		r := c.deliver(two.a.send(style, two.b.public, ""), two.b.controlReceiver(style), randomLetters(size), "")
		r.is(style+" RECEIVED", fmt.Sprintf("SIZE=%d", size))
	}
}

// checkInvalidSize returns a check that sends a datagram of an invalid size. The bridge may close
// the connection. If it does not, later datagrams must arrive and this one must not.
func checkInvalidSize(style string, size int) func(*check) {
	return func(c *check) {
		two := c.pair(newest, style)
		c.dirty = true
		bad := randomLetters(size)
		two.a.send(style, two.b.public, "")(bad)
		r := two.a.readReplyWithin(c.resendInterval)
		if r.closed {
			return
		}
		if r.readErr == "" {
			r.wantError(style + " STATUS")
			if two.a.readReplyWithin(c.resendInterval).closed {
				return
			}
		}
		header := c.deliver(two.a.send(style, two.b.public, ""), two.b.controlReceiver(style), newToken(), bad)
		if size == 0 && header.has("SIZE=0") {
			c.fail("%s; want the empty datagram dropped", header)
		}
	}
}

// overUDP returns a check that sends through the bridge's UDP port.
func overUDP(version, first, options string) func(*check) {
	return onDatagrams(version, func(c *check, a, b *session) {
		r := c.deliver(c.socket().send(first, a.id, b.public, options), b.controlReceiver("DATAGRAM"), newToken(), "")
		r.is("DATAGRAM RECEIVED", "DESTINATION="+a.public)
		if strings.Contains(options, "PORT") {
			r.is("DATAGRAM RECEIVED", strings.Fields(options)...)
		}
	})
}

func forwardsDatagrams(version, ports string) func(*check) {
	return func(c *check) {
		u, two := c.socket(), c.pair(newest, "DATAGRAM")
		b := c.create(version, "DATAGRAM", u.forwardOptions(""))
		c.awaitReachable("DATAGRAM", two.a, b)
		token := newToken()
		c.deliver(two.a.send("DATAGRAM", b.public, ports), u.receiveWithHeader, token, "").wantSender(two.a.public, ports)
	}
}
