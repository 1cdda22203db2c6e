package samconform

const (
	ping = "PING/PONG"
	quit = "QUIT/STOP/EXIT"
)

var utilityRows = []row{
	{ping, "3.2", "PING is answered PONG, without a session", func(c *check) { c.hello(newest).requestLocal("PING").wantLine("PONG") }, ""},
	{ping, "3.2", "PING with text is answered PONG with that text", func(c *check) {
		c.hello(newest).requestLocal("PING some arbitrary=text 1").wantLine("PONG some arbitrary=text 1")
	}, ""},
	{ping, "3.2", "repeated PINGs", func(c *check) {
		d := c.hello(newest)
		for _, text := range []string{"a", "b", "c"} {
			d.requestLocal("PING %s", text).wantLine("PONG " + text)
		}
	}, ""},
	{ping, "3.2", "PING on the socket of a session, which stays open", onPair(func(_ *check, a, _ *session) {
		a.requestLocal("PING 1").wantLine("PONG 1")
		a.requestLocal("NAMING LOOKUP NAME=ME").is("NAMING REPLY", "RESULT=OK")
	}), ""},
	{ping, "3.2", "an unsolicited PONG is ignored", func(c *check) {
		c.hello(newest).requestLocal("PONG 1\nDEST GENERATE SIGNATURE_TYPE=7").is("DEST REPLY", "PUB")
	}, java},
	quitCommandRow("QUIT"), quitCommandRow("STOP"), quitCommandRow("EXIT"),
	{quit, "3.2", "QUIT closes the session", func(c *check) {
		s := c.create(newest, "STREAM", "")
		s.sendLine("QUIT")
		s.expectClose("QUIT")
		c.until("the closed session's ID to become invalid", func() bool { return c.hello(newest).requestLocal("STREAM ACCEPT ID=%s", s.id).has("RESULT=INVALID_ID") })
	}, "optional in the specification"},
	{"HELP", "3.2", "HELP is answered, and the connection stays open", func(c *check) {
		d := c.hello(newest)
		if r := d.requestLocal("HELP"); r.readErr != "" {
			c.fail("%s; want a reply to HELP", r)
		}
		d.sendLine("PING after help")
		for {
			r := d.readReplyWithin(c.localTimeout)
			if r.line == "PONG after help" {
				return
			}
			if r.readErr != "" {
				c.fail("after HELP: %s", r)
			}
		}
	}, "optional in the specification"},
}

// wantLine fails unless the reply is exactly line.
func (r reply) wantLine(line string) {
	if r.line != line {
		r.c.fail("%s; want %s", r, line)
	}
}

func quitCommandRow(command string) row {
	return row{quit, "3.2", command + " closes the socket", func(c *check) {
		d := c.hello(newest)
		d.sendLine("%s", command)
		d.expectClose(command)
	}, "optional in the specification"}
}
