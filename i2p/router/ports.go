package router

import (
	"fmt"
	"slices"
)

// javaRefuses reports whether Java I2P refuses a port: it neither dials such a port nor accepts
// SSU2 from it (TransportUtil.isValidPort in 2.7.0). A router on such a port would seem reachable,
// but every inbound tunnel whose last hop is a Java router would fail.
func javaRefuses(port uint16) bool {
	return port < 1024 || (port >= 6665 && port <= 6669) || (port >= 7650 && port <= 7668) || slices.Contains([]uint16{
		1719, 1720, 1900, 2049, 2827, 3659, 4045, 4444, 4445, 5060, 5061, 6000, 6697, 7070, 8080, 9001, 9030, 9050, 9100, 9150, 31000, 32000,
	}, port)
}

// checkPort returns an error if a router on the public network must not use a port.
func checkPort(port uint16) error {
	if javaRefuses(port) {
		return fmt.Errorf("port %d cannot be used, because Java I2P never connects to it: choose one from 9151 to 30777", port)
	}
	return nil
}
