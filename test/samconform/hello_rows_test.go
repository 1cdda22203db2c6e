package samconform

import (
	"fmt"
	"time"
)

const handshake = "SAM Connection Handshake"

var helloRows = []row{
	helloRow("3.0", "MIN=3.0 MAX=3.0 is answered RESULT=OK VERSION=3.0", "MIN=3.0 MAX=3.0", "3.0"),
	helloRow("3.1", "MIN=3.1 MAX=3.1 is answered VERSION=3.1", "MIN=3.1 MAX=3.1", "3.1"),
	helloRow("3.2", "MIN=3.2 MAX=3.2 is answered VERSION=3.2", "MIN=3.2 MAX=3.2", "3.2"),
	helloRow("3.3", "MIN=3.3 MAX=3.3 is answered VERSION=3.3", "MIN=3.3 MAX=3.3", "3.3"),
	helloRow("3.0", "the highest version that MIN and MAX allow is chosen", "MIN=3.0 MAX=3.2", "3.2"),
	helloRow("3.3", "MAX may exceed the bridge's newest version", "MIN=3.1 MAX=3.9", "3.3"),
	helloRow("3.0", "MAX and MIN may come in any order", "MAX=3.1 MIN=3.0", "3.1"),
	helloRow("3.1", "without MIN the version is at most MAX", "MAX=3.1", "3.1"),
	helloRow("3.1", "without MAX the bridge's newest version is chosen", "MIN=3.1", "3.3"),
	helloRow("3.1", "without MIN and MAX the bridge's newest version is chosen", "", "3.3"),
	helloRow("3.1", "MIN=3 and MAX=3 may have a single digit", "MIN=3 MAX=3", "3.0|3.1|3.2|3.3"),
	helloRow("3.1", "MIN=3 MAX=3.2 may mix one and two digits", "MIN=3 MAX=3.2", "3.2"),
	{handshake, "3.0", "MIN above the bridge's newest version is NOVERSION", noVersion("MIN=9.0 MAX=9.9"), ""},
	{handshake, "3.0", "MIN above MAX is NOVERSION", noVersion("MIN=3.3 MAX=3.0"), ""},
	{handshake, "3.0", "a malformed MIN is I2P_ERROR or NOVERSION", func(c *check) {
		c.dial().requestLocal("HELLO VERSION MIN=abc MAX=3.x").is("HELLO REPLY", "RESULT=I2P_ERROR|NOVERSION")
	}, ""},
	{handshake, "3.0", "a first line that is not HELLO VERSION is answered HELLO REPLY RESULT=I2P_ERROR with a MESSAGE", func(c *check) {
		d := c.dial()
		d.requestLocal("HELLO WORLD MIN=3.0 MAX=3.0").is("HELLO REPLY", "RESULT=I2P_ERROR")
	}, ""},
	{handshake, "3.0", "a command before HELLO is refused, and the connection is closed", func(c *check) {
		d := c.dial()
		d.requestLocal("NAMING LOOKUP NAME=ME").is("HELLO REPLY", "RESULT=I2P_ERROR")
		d.expectClose("after a command before HELLO")
	}, ""},
	{handshake, "3.0", "a second HELLO is rejected", func(c *check) {
		d := c.hello("3.1")
		d.requestLocal("HELLO VERSION MIN=3.3 MAX=3.3").errorOrClosed()
	}, java + ": it closes the connection"},
	{handshake, "3.0", "a missing HELLO times out with I2P_ERROR, and the connection is closed", func(c *check) {
		d := c.dialTo(c.requireAddr(c.shortTimeoutAddr, "takes minutes if the timeout cannot be configured"))
		d.readReply().is("HELLO REPLY", "RESULT=I2P_ERROR")
		d.expectClose("after the HELLO timeout")
	}, "optional in the specification"},
	{handshake, "3.2", "a missing command after HELLO times out with SESSION STATUS I2P_ERROR, and the connection is closed", func(c *check) {
		d := c.dialTo(c.requireAddr(c.shortTimeoutAddr, "takes minutes if the timeout cannot be configured"))
		d.requestLocal("HELLO VERSION").is("HELLO REPLY", "RESULT=OK")
		d.readReply().is("SESSION STATUS", "RESULT=I2P_ERROR")
		d.expectClose("after the first-command timeout")
	}, "optional in the specification"},
	{"SSL", "3.2", "the control socket may be TLS", func(c *check) {
		d := c.dialTLS(c.requireAddr(c.tls, "TLS is not available"))
		d.requestLocal("HELLO VERSION MIN=3.2 MAX=3.2").is("HELLO REPLY", "RESULT=OK", "VERSION=3.2")
		d.requestLocal("DEST GENERATE SIGNATURE_TYPE=7").is("DEST REPLY", "PUB", "PRIV")
	}, "optional in the specification"},
}

// helloRow returns a row that sends one HELLO and expects the given version.
func helloRow(since, description, options, version string) row {
	return row{handshake, since, description, func(c *check) {
		c.dial().requestLocal("HELLO VERSION %s", options).is("HELLO REPLY", "RESULT=OK", "VERSION="+version)
	}, ""}
}

func noVersion(options string) func(c *check) {
	return func(c *check) {
		c.dial().requestLocal("HELLO VERSION %s", options).is("HELLO REPLY", "RESULT=NOVERSION")
	}
}

// requireAddr returns addr, or fails the row with why if addr is empty. An optional feature that the
// target lacks counts as unsupported.
func (c *check) requireAddr(addr, why string) string {
	if addr == "" {
		c.fail("%s", why)
	}
	return addr
}

const encoding = "Encoding and Escaping"

// lineRows test how lines are parsed. NAMING LOOKUP shows that best, because its reply repeats the
// name.
var lineRows = []row{
	{encoding, "3.0", "options may come in any order", func(c *check) {
		c.generate("FOO=BAR SIGNATURE_TYPE=1", 1)
		c.generate("SIGNATURE_TYPE=1 FOO=BAR", 1)
	}, ""},
	{encoding, "3.2", "several spaces count as one", func(c *check) {
		c.hello(newest).requestLocal("DEST   GENERATE    SIGNATURE_TYPE=7  ").is("DEST REPLY", "PUB", "PRIV")
	}, ""},
	{encoding, "3.2", "a value in quotes may have spaces", func(c *check) { c.checkNameParsing(`"no such.i2p"`, "no such.i2p") }, ""},
	{encoding, "3.2", `\" in quotes is a quote`, func(c *check) { c.checkNameParsing(`"no\"such.i2p"`, `no"such.i2p`) }, ""},
	{encoding, "3.2", `\\ in quotes is a backslash`, func(c *check) { c.checkNameParsing(`"no\\such.i2p"`, `no\such.i2p`) }, ""},
	{encoding, "3.2", "a value may be quoted unnecessarily", func(c *check) {
		c.hello(newest).requestLocal(`DEST GENERATE SIGNATURE_TYPE="7"`).is("DEST REPLY", "PUB", "PRIV")
	}, ""},
	{encoding, "3.2", "keys and values are UTF-8", func(c *check) { c.checkNameParsing("bücher-日本.i2p", "bücher-日本.i2p") }, ""},
	{encoding, "3.2", "a value may contain =", func(c *check) { c.checkNameParsing("a=b.i2p", "a=b.i2p") }, ""},
	{"Empty values", "3.2", "KEY without a value", checkEmptyOption("EMPTY"), "optional in the specification"},
	{"Empty values", "3.2", "KEY= without a value", checkEmptyOption("EMPTY="), "optional in the specification"},
	{"Empty values", "3.2", `KEY="" without a value`, checkEmptyOption(`EMPTY=""`), "optional in the specification"},
	{"Case Sensitivity", "3.2", "commands may be lower case", func(c *check) {
		d := c.dial()
		d.requestLocal("hello version MIN=3.2 MAX=3.2").is("HELLO REPLY", "RESULT=OK")
		d.requestLocal("dest generate SIGNATURE_TYPE=7").is("DEST REPLY", "PUB")
	}, "recommended in the specification"},
	{"Case Sensitivity", "3.0", "keys are case-sensitive", func(c *check) {
		c.hello(newest).requestLocal("NAMING LOOKUP name=ME").refusedOrClosed("NAMING REPLY")
	}, ""},
	{encoding, "3.0", "a carriage return before the newline is ignored", func(c *check) {
		d := c.dial()
		d.requestLocal("HELLO VERSION MIN=3.1 MAX=3.1\r").is("HELLO REPLY", "RESULT=OK", "VERSION=3.1")
		d.requestLocal("DEST GENERATE SIGNATURE_TYPE=7\r").is("DEST REPLY", "PUB")
	}, java},
	{encoding, "3.0", "an empty line is ignored", func(c *check) {
		c.hello(newest).requestLocal("\nDEST GENERATE SIGNATURE_TYPE=7").is("DEST REPLY", "PUB")
	}, java},
	{encoding, "3.0", "a line may arrive in pieces", func(c *check) {
		d := c.hello("3.0")
		for _, piece := range []string{"DE", "ST GENE", "RATE SIGNATURE_", "TYPE=7", "\n"} {
			d.writeRaw(piece)
			d.pause()
		}
		d.readReplyWithin(c.localTimeout).is("DEST REPLY", "PUB")
	}, ""},
	{encoding, "3.0", "two lines may arrive together", func(c *check) {
		d := c.hello("3.1")
		d.writeRaw("DEST GENERATE SIGNATURE_TYPE=7\nDEST GENERATE SIGNATURE_TYPE=1\n")
		for _, want := range []int{7, 1} {
			if got := c.typeOf(d.readReplyWithin(c.localTimeout).is("DEST REPLY", "PUB").options["PUB"]); got != want {
				c.fail("signature type = %d, want %d", got, want)
			}
		}
	}, ""},
	{encoding, "3.0", "an unknown command is answered with an error, or closes the connection", func(c *check) {
		c.hello(newest).requestLocal("MAKE COFFEE MILK=true").errorOrClosed()
	}, java + ": it closes the connection"},
	{encoding, "3.0", "a one-word command is answered with an error, or closes the connection", func(c *check) {
		c.hello(newest).requestLocal("SESSION").errorOrClosed()
	}, java + ": command not specified"},
	{encoding, "3.0", "an unterminated line does not affect other clients", func(c *check) {
		d := c.hello(newest)
		flood := fmt.Sprintf("%01048576d", 7)
		_ = d.SetWriteDeadline(time.Now().Add(c.localTimeout))
		for range 4 {
			if _, err := d.Write([]byte(flood)); err != nil {
				break
			}
		}
		c.hello(newest).requestLocal("DEST GENERATE SIGNATURE_TYPE=7").is("DEST REPLY", "PUB")
	}, ""},
}

// pause waits briefly, so that the preceding write is usually sent in its own packet.
func (d *conn) pause() { <-time.After(5 * time.Millisecond) }

// checkNameParsing checks how the bridge parses a name. It looks up an unknown name, which the
// reply repeats.
func (c *check) checkNameParsing(spelled, want string) {
	r := c.hello(newest).request("NAMING LOOKUP NAME=%s", spelled)
	r.is("NAMING REPLY", "RESULT=KEY_NOT_FOUND|INVALID_KEY")
	if r.options["NAME"] != want {
		c.fail("%s; want NAME to be %s", r, want)
	}
}

func checkEmptyOption(option string) func(*check) {
	return func(c *check) { c.generate(option+" SIGNATURE_TYPE=1", 1) }
}
