// Package redact replaces public IP addresses in text that operators paste into bug reports. Such text
// also names the site, and the two together identify its operator.
//
//	redact.Text("dial tcp 91.1.1.2:12345: refused") // "dial tcp public-ip-3fa2: refused"
//
// It filters whole outputs, because any error of the network can carry an address. It hides the addresses
// of other machines too, since those of a cluster are as telling, and a machine behind a NAT does not know
// its own. It does not recognize host names.
//
// This package is unsupported: any release may change, move or delete it.
package redact

import (
	"fmt"
	"hash/maphash"
	"io"
	"net/netip"
	"regexp"
	"strings"

	"github.com/onelease/onelease/i2p/router/linkaddr"
	"github.com/onelease/onelease/i2p/router/transport"
)

// The patterns include the port, which is random and can be looked up in the netDB.
var (
	ipv4 = regexp.MustCompile(`\d{1,3}(\.\d{1,3}){3}(:\d+)?`)
	// ipv6 matches 2000::/3, which has all global addresses.
	ipv6 = regexp.MustCompile(`(?i)\[[23][\da-f]{3}:[\da-f:]+\]:\d+|\b[23][\da-f]{3}(::?[\da-f]{1,4}){0,7}(::)?`)

	sixToFour = netip.MustParsePrefix("2002::/16") // its addresses contain a public IPv4 address
	seed      = maphash.MakeSeed()
)

// Text returns text with a pseudonym for each public address. An address keeps its pseudonym while the
// process runs.
func Text(text string) string {
	if !strings.ContainsAny(text, ".:") {
		return text
	}
	return ipv6.ReplaceAllStringFunc(ipv4.ReplaceAllStringFunc(text, replace), replace)
}

func replace(match string) string {
	host := match
	if strings.ContainsAny(match, ".[") && strings.Contains(match, ":") {
		host = strings.Trim(match[:strings.LastIndexByte(match, ':')], "[]")
	}

	addr, err := netip.ParseAddr(host)
	if err != nil || !identifies(addr) {
		return match
	}
	return fmt.Sprintf("public-ip-%04x", uint16(maphash.Comparable(seed, addr)))
}

func identifies(addr netip.Addr) bool {
	if addr == linkaddr.Fixed {
		return false // the same on all machines; a random link address counts as public
	}
	return transport.IsPublic(addr) || sixToFour.Contains(addr)
}

// Error returns an error that wraps err, with Text applied to its message. err may be nil.
func Error(err error) error {
	if err == nil {
		return nil
	}
	return redactedError{err}
}

type redactedError struct{ cause error }

func (e redactedError) Error() string { return Text(e.cause.Error()) }
func (e redactedError) Unwrap() error { return e.cause }

// Writer returns a writer that applies Text to each write, which must not split an address.
func Writer(w io.Writer) io.Writer { return writer{w} }

type writer struct{ to io.Writer }

func (w writer) Write(p []byte) (int, error) {
	if _, err := io.WriteString(w.to, Text(string(p))); err != nil {
		return 0, err
	}
	return len(p), nil
}
