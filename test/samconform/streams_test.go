package samconform

import (
	"fmt"
	"math/rand/v2"
	"strings"
)

// accept issues STREAM ACCEPT for the session and returns the connection once the bridge replies
// OK. The bridge may publish the session first.
func (c *check) accept(s *session, options string) *conn { return c.acceptAs(newest, s, options) }

func (c *check) acceptAs(version string, s *session, options string) *conn {
	d := c.hello(version)
	c.addCleanup(d.closeAndWait)
	d.request("STREAM ACCEPT ID=%s %s", s.id, options).is("STREAM STATUS", "RESULT=OK")
	return d
}

// connect opens a stream from the session to address.
func (c *check) connect(s *session, address, options string) *conn {
	d := c.hello(newest)
	d.request("STREAM CONNECT ID=%s DESTINATION=%s %s", s.id, address, options).is("STREAM STATUS", "RESULT=OK")
	return d
}

// stream opens a stream from one session and accepts it at the other. The caller line has already
// been read from far.
func (c *check) stream(from, to *session) (near, far *conn) {
	far = c.accept(to, "")
	near = c.connect(from, to.public, "")
	far.expectCaller(from, "")
	return near, far
}

// expectCaller reads the first line of an accepted stream. It must hold the peer's base64
// Destination, followed by exactly after if that is not empty ("Accept Response").
func (d *conn) expectCaller(from *session, after string) {
	r := d.readReply()
	if r.readErr != "" {
		d.c.fail("%s; want the caller line", r)
	}
	destination, rest, _ := strings.Cut(r.line, " ")
	if destination != from.public {
		d.c.fail("caller line = %s, want the dialer's Destination", r)
	}
	if after != "" && rest != after {
		d.c.fail("after the Destination: %q, want %q", rest, after)
	}
}

// exchange sends size bytes in each direction and checks that they arrive intact.
func (c *check) exchange(near, far *conn, size int) {
	outbound, inbound := randomLetters(size), randomLetters(size)
	near.writeRaw(outbound)
	far.expectBytes(outbound)
	far.writeRaw(inbound)
	near.expectBytes(inbound)
}

// randomLetters returns random letters, which no other row sends.
func randomLetters(size int) string {
	b := make([]byte, size)
	for i := range b {
		b[i] = byte('a' + rand.IntN(26))
	}
	return string(b)
}

// newToken returns a line of text that no other row sends.
func newToken() string { return fmt.Sprintf("token-%s\n", randomLetters(20)) }
