// Package badinput sends malformed input to every port of a running Onelease, and checks that
// visitors are still served.
package badinput
