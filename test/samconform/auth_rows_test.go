package samconform

import (
	"crypto/tls"
)

const auth = "Authorization Configuration"

// authRows run one at a time on a separate bridge, which they modify. Each leaves it with no users
// and with authorization disabled.
var authRows = []row{
	{auth, "3.2", "AUTH ADD with USER and PASSWORD is answered AUTH STATUS RESULT=OK", withAuth(func(c *check, d *conn) {
		d.requestLocal("AUTH ADD USER=foo PASSWORD=bar").is("AUTH STATUS", "RESULT=OK")
		d.requestLocal("AUTH REMOVE USER=foo").is("AUTH STATUS", "RESULT=OK")
	}), ""},
	{auth, "3.2", "AUTH ADD of an existing user is I2P_ERROR", withAuth(func(c *check, d *conn) {
		d.requestLocal("AUTH ADD USER=foo PASSWORD=bar").is("AUTH STATUS", "RESULT=OK")
		d.requestLocal("AUTH ADD USER=foo PASSWORD=baz").is("AUTH STATUS", "RESULT=I2P_ERROR")
		d.requestLocal("AUTH REMOVE USER=foo").is("AUTH STATUS", "RESULT=OK")
	}), java},
	{auth, "3.2", "AUTH ADD without PASSWORD is I2P_ERROR", authError("AUTH ADD USER=foo"), ""},
	{auth, "3.2", "AUTH ADD without USER is I2P_ERROR", authError("AUTH ADD PASSWORD=bar"), ""},
	{auth, "3.2", "AUTH REMOVE of an unknown user is I2P_ERROR", authError("AUTH REMOVE USER=nobody"), ""},
	{auth, "3.2", "AUTH REMOVE without USER is I2P_ERROR", authError("AUTH REMOVE"), ""},
	{auth, "3.2", "an unknown AUTH command is I2P_ERROR", authError("AUTH BREAK"), java},
	{auth, "3.2", "AUTH ENABLE: HELLO without USER and PASSWORD is I2P_ERROR from then on", withAuthEnabled(func(c *check) {
		c.dialTo(c.authAddr).requestLocal("HELLO VERSION").is("HELLO REPLY", "RESULT=I2P_ERROR")
	}), ""},
	{"Authorization", "3.2", "HELLO with a wrong PASSWORD is I2P_ERROR", withAuthEnabled(func(c *check) {
		c.dialTo(c.authAddr).request(`HELLO VERSION USER="foo" PASSWORD="wrong"`).is("HELLO REPLY", "RESULT=I2P_ERROR")
	}), ""},
	{"Authorization", "3.2", "HELLO with a wrong USER is I2P_ERROR", withAuthEnabled(func(c *check) {
		c.dialTo(c.authAddr).request(`HELLO VERSION USER="fool" PASSWORD="b a\"r"`).is("HELLO REPLY", "RESULT=I2P_ERROR")
	}), ""},
	{"Authorization", "3.2", "HELLO with the right USER and PASSWORD is OK; a quote in it is escaped", withAuthEnabled(func(c *check) {
		c.dialTo(c.authAddr).requestLocal(`HELLO VERSION MIN=3.2 MAX=3.2 USER="foo" PASSWORD="b a\"r"`).
			is("HELLO REPLY", "RESULT=OK", "VERSION=3.2")
	}), ""},
	{auth, "3.2", "AUTH REMOVE revokes the user's access", withAuthEnabled(func(c *check) {
		d := c.dialTo(c.authAddr)
		d.requestLocal(`HELLO VERSION USER="foo" PASSWORD="b a\"r"`).is("HELLO REPLY", "RESULT=OK")
		d.requestLocal("AUTH ADD USER=bar PASSWORD=foo").is("AUTH STATUS", "RESULT=OK")
		d.requestLocal("AUTH REMOVE USER=bar").is("AUTH STATUS", "RESULT=OK")
		c.dialTo(c.authAddr).request(`HELLO VERSION USER=bar PASSWORD=foo`).is("HELLO REPLY", "RESULT=I2P_ERROR")
	}), ""},
	{auth, "3.2", "AUTH DISABLE: HELLO no longer needs USER", withAuthEnabled(func(c *check) {
		d := c.dialTo(c.authAddr)
		d.requestLocal(`HELLO VERSION USER="foo" PASSWORD="b a\"r"`).is("HELLO REPLY", "RESULT=OK")
		d.requestLocal("AUTH DISABLE").is("AUTH STATUS", "RESULT=OK")
		c.dialTo(c.authAddr).requestLocal("HELLO VERSION").is("HELLO REPLY", "RESULT=OK")
		d.requestLocal("AUTH ENABLE").is("AUTH STATUS", "RESULT=OK")
	}), ""},
}

// withAuth gives the row exclusive use of the modifiable bridge, and a connection to it.
func withAuth(f func(c *check, d *conn)) func(*check) {
	return func(c *check) {
		c.authMu.Lock()
		c.addCleanup(c.authMu.Unlock)
		d := c.dialTo(c.authAddr)
		d.requestLocal("HELLO VERSION MIN=3.2 MAX=3.2").is("HELLO REPLY", "RESULT=OK")
		f(c, d)
	}
}

func authError(line string) func(*check) {
	return withAuth(func(c *check, d *conn) { d.requestLocal("%s", line).is("AUTH STATUS", "RESULT=I2P_ERROR") })
}

// withAuthEnabled runs the row on a bridge that requires user foo with password b a"r.
func withAuthEnabled(f func(c *check)) func(*check) {
	return withAuth(func(c *check, d *conn) {
		d.requestLocal(`AUTH ADD USER="foo" PASSWORD="b a\"r"`).is("AUTH STATUS", "RESULT=OK")
		d.requestLocal("AUTH ENABLE").is("AUTH STATUS", "RESULT=OK")
		admin := c.dialTo(c.authAddr)
		admin.request(`HELLO VERSION USER="foo" PASSWORD="b a\"r"`).is("HELLO REPLY", "RESULT=OK")
		c.addCleanup(func() {
			admin.requestLocal("AUTH DISABLE").is("AUTH STATUS", "RESULT=OK")
			admin.requestLocal("AUTH REMOVE USER=foo").is("AUTH STATUS", "RESULT=OK")
		})
		f(c)
	})
}

// dialTLS is like dialTo for a TLS socket. It does not verify the certificate.
func (c *check) dialTLS(addr string) *conn {
	d := tls.Dialer{Config: &tls.Config{InsecureSkipVerify: true}} //nolint:gosec // a test's own bridge
	raw, err := d.DialContext(c.ctx, "tcp", addr)
	c.must(err)
	c.addCleanup(func() { raw.Close() })
	return c.wrap(raw)
}
