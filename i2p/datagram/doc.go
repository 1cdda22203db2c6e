// Package datagram reads and writes I2P's repliable datagrams. Raw datagrams have no header and do
// not need this package.
//
//	b, err := datagram.AppendDatagram1(nil, keys.Destination, keys, payload)
//	...
//	d, err := datagram.ParseDatagram1(b)    // d aliases b
//	sender, err := datagram.ParseSender(d.From)
//	err = d.Verify(sender)
//
// A program that gets many datagrams from one sender should keep the Sender, by the hash of d.From;
// reading a datagram then costs no more than its signature check.
//
// The package moves no packets and keeps no state: it does not detect replays. Any peer can replay
// a Datagram1 to any other, a Datagram2 only to the receiver for which it was signed, and a
// Datagram3 is not signed at all.
//
// The formats are those of I2P's "Datagram Specification" (2025-04, proposal 163). i2pd up to 2.61
// departs from it: it signs a Datagram2 with its own hash instead of the receiver's
// (libi2pd/Datagram.cpp, SendDatagram and HandleDatagram2). Such a Datagram2 verifies with the
// sender's hash as target, and can then be replayed to any peer; Java I2P follows the
// specification.
//
// This package is unsupported: any release may change, move or delete it.
package datagram
