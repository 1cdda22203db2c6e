package samconform

var streamEndRows = []row{
	{"SAM Virtual Streams", "3.0", "when the dialer closes, the peer reads all bytes and then EOF", onPair(func(c *check, a, b *session) {
		near, far := c.stream(a, b)
		text := randomLetters(100000)
		near.writeRaw(text)
		near.Close()
		far.expectBytes(text)
		far.expectClose("a stream whose peer has closed")
	}), ""},
	{"SAM Virtual Streams", "3.0", "when the acceptor closes, the peer reads all bytes and then EOF", onPair(func(c *check, a, b *session) {
		near, far := c.stream(a, b)
		text := randomLetters(100000)
		far.writeRaw(text)
		far.Close()
		near.expectBytes(text)
		near.expectClose("a stream whose peer has closed")
	}), ""},
	{"SAM Virtual Streams", "3.0", "streams are ordered and complete: 500,000 bytes each way", onPair(func(c *check, a, b *session) {
		near, far := c.stream(a, b)
		outbound, inbound := randomLetters(500000), randomLetters(500000)
		sent := make(chan struct{}, 2)
		for _, side := range []struct {
			d    *conn
			text string
		}{{near, outbound}, {far, inbound}} {
			go func() {
				defer func() { sent <- struct{}{} }()
				_, _ = side.d.Write([]byte(side.text)) // the reader detects a short write
			}()
		}
		far.expectBytes(outbound)
		near.expectBytes(inbound)
		<-sent
		<-sent
	}), ""},
	{"SAM Virtual Streams", "3.0", "a stream survives the closing of another in the same session", onPair(func(c *check, a, b *session) {
		first, firstFar := c.stream(a, b)
		second, secondFar := c.stream(a, b)
		first.Close()
		firstFar.expectClose("a stream whose peer has closed")
		c.exchange(second, secondFar, 1000)
	}), ""},
	{"SAM Virtual Streams", "3.0", "a stream carries arbitrary bytes, including SAM lines", onPair(func(c *check, a, b *session) {
		near, far := c.stream(a, b)
		near.writeRaw("\x00\xff\nQUIT\nPING x\nSESSION CREATE\n\r\n")
		far.expectBytes("\x00\xff\nQUIT\nPING x\nSESSION CREATE\n\r\n")
		far.writeRaw("STREAM STATUS RESULT=I2P_ERROR\n")
		near.expectBytes("STREAM STATUS RESULT=I2P_ERROR\n")
	}), ""},
}
