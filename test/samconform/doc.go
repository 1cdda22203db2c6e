// Package samconform is a conformance suite for SAM bridges. It has one row for each statement that
// the SAM 3.0 to 3.3 specification makes about a bridge's replies. Each row is a short dialogue
// over the bridge's sockets. The suite is a black-box test and shares no code with our bridge, so
// it can run against any. Here it runs against plugins/sambridge, alone and as the service sam,
// which must pass, and against a stock i2pd, whose results are only reported.
//
//	ONELEASE_TEST=long go test ./test/samconform                             # ours, on the embedded network
//	ONELEASE_TEST=long go test ./test/samconform -rows 'ACCEPT|FORWARD' -v   # selected rows only
//	ONELEASE_TEST=long,i2pd go test ./test/samconform -v                     # both, side by side
//	ONELEASE_TEST=long,i2pd go test ./test/samconform -update                # also write RESULTS.md
//
// The specification is geti2p.net's SAMv3 page, as of router API 0.9.66. Where it is silent, a row
// requires the behaviour of Java I2P and notes that.
package samconform
