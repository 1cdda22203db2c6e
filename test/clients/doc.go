// Package clients runs real clients against "onelease up" in a private network of real routers: Chromium,
// apt, git, a WebDAV client, i2pd's address book, and Java I2P's streaming library. All but the last also
// use an i2pd server tunnel, so that a failure shows whose fault it is. The package contains only tests:
//
//	make test-release STAGES=i2pd-clients
package clients
