// Package hostport validates network addresses entered by users.
package hostport

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"unicode"
)

// Check is like Reason, but includes addr in the error.
func Check(addr string) error {
	if err := Reason(addr); err != nil {
		return fmt.Errorf("address %q: %w", addr, err)
	}
	return nil
}

// Reason returns an error unless addr has the form host:port with a valid port: a number up to
// 65535, or a service name such as http. The host may be empty and the port 0, as in a listen
// address.
func Reason(addr string) error {
	if strings.ContainsFunc(addr, func(r rune) bool { return unicode.IsSpace(r) || !unicode.IsPrint(r) }) {
		return errors.New("contains a space or an invisible character: remove it")
	}
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return errors.New("want host:port")
	}
	if _, err := net.LookupPort("tcp", port); err != nil || port == "" {
		return fmt.Errorf("invalid port %q: want a number from 1 to 65535", port)
	}
	if strings.Count(host, ".") >= 3 && strings.Trim(host, ".0123456789") == "" && net.ParseIP(host) == nil {
		return fmt.Errorf("%s is not an IP address: want four numbers from 0 to 255", host)
	}
	return nil
}
