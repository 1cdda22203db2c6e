package samconform

import (
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"time"
)

// A receiveFunc waits for the next datagram and returns its header line and body.
type receiveFunc func(wait time.Duration) (header reply, body string, ok bool)

// deliver resends body until it arrives, since datagrams may be lost, and returns its header line.
// It fails if the forbidden body arrives meanwhile.
func (c *check) deliver(send func(body string), receive receiveFunc, body, forbidden string) reply {
	for end := time.Now().Add(c.deliveryTimeout); time.Now().Before(end); {
		send(body)
		for resendAt := time.Now().Add(c.resendInterval); time.Now().Before(resendAt); {
			header, got, ok := receive(time.Until(resendAt))
			switch {
			case ok && got == body:
				return header
			case ok && forbidden != "" && got == forbidden:
				c.fail("received a datagram that should have been dropped: %s", header)
			}
		}
	}
	c.fail("no datagram arrived in %v", c.deliveryTimeout)
	return reply{}
}

// send returns a function that issues DATAGRAM SEND or RAW SEND on the session's control socket.
func (s *session) send(verb, to, options string) func(body string) {
	return func(body string) {
		s.writeRaw(fmt.Sprintf("%s SEND DESTINATION=%s SIZE=%d %s\n%s", verb, to, len(body), options, body))
	}
}

// controlReceiver returns a function that reads DATAGRAM RECEIVED or RAW RECEIVED from the
// session's control socket.
func (s *session) controlReceiver(verb string) receiveFunc {
	return func(wait time.Duration) (reply, string, bool) {
		r := s.readReplyWithin(wait)
		if r.closed {
			s.c.fail("closed the session instead of %s RECEIVED", verb)
		}
		if r.readErr != "" || r.verb != verb+" RECEIVED" {
			return r, "", false
		}
		size, err := strconv.Atoi(r.options["SIZE"])
		if err != nil || size < 0 || size > 1<<16 {
			s.c.fail("%s; want a SIZE", r)
		}
		body := make([]byte, size)
		_ = s.SetReadDeadline(time.Now().Add(s.c.localTimeout))
		if _, err := io.ReadFull(s.in, body); err != nil {
			s.c.fail("%s: short body: %v", r, err)
		}
		return r, string(body), true
	}
}

// A socket is a client's UDP socket, which sends datagrams to the bridge and receives forwarded
// ones.
type socket struct {
	*net.UDPConn
	c    *check
	port int
}

func (c *check) socket() *socket {
	u, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	c.must(err)
	c.addCleanup(func() { u.Close() })
	return &socket{u, c, u.LocalAddr().(*net.UDPAddr).Port}
}

// send returns a function that sends a header line and a body to the bridge's UDP port.
func (u *socket) send(version, id, to, options string) func(body string) {
	bridge, err := net.ResolveUDPAddr("udp", u.c.udp)
	u.c.must(err)
	line := strings.TrimRight(fmt.Sprintf("%s %s %s %s", version, id, to, options), " ")
	return func(body string) {
		_, err := u.WriteTo([]byte(line+"\n"+body), bridge)
		u.c.must(err)
	}
}

// receiveWithHeader receives a datagram that has a header line.
func (u *socket) receiveWithHeader(wait time.Duration) (reply, string, bool) {
	r, packet, ok := u.receiveWithoutHeader(wait)
	if !ok {
		return r, "", false
	}
	line, body, ok := strings.Cut(packet, "\n")
	return parse(u.c, "FORWARDED "+line), body, ok
}

// receiveWithoutHeader receives a datagram that has no header line.
func (u *socket) receiveWithoutHeader(wait time.Duration) (reply, string, bool) {
	_ = u.SetReadDeadline(time.Now().Add(wait))
	b := make([]byte, 1<<16)
	n, err := u.Read(b)
	return reply{c: u.c, line: "a datagram without a header line"}, string(b[:n]), err == nil
}

// forwardOptions returns the session options that forward datagrams to u, followed by more.
func (u *socket) forwardOptions(more string) string {
	return fmt.Sprintf("HOST=127.0.0.1 PORT=%d %s", u.port, more)
}

// wantSender fails unless a forwarded datagram's header line consists of exactly destination and
// after.
func (r reply) wantSender(destination, after string) {
	want := strings.TrimRight("FORWARDED "+destination+" "+after, " ")
	if r.line != want {
		r.c.fail("%s; want %s", r, redact(want))
	}
}
