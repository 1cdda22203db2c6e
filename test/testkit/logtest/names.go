package logtest

import (
	"encoding/hex"
	"strings"
	"testing"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit"
)

// Names returns the forms in which a log could identify a Destination: its address, its base64
// encoding, and its hash, either in full or shortened as slog prints it.
func Names(d i2p.Destination) []string {
	hash := d.Hash()
	return []string{
		strings.TrimSuffix(hash.Base32(), ".b32.i2p"), i2p.Base64.EncodeToString(d.Bytes())[:64],
		hash.String(), i2p.Base64.EncodeToString(hash[:])[:40], hex.EncodeToString(hash[:]),
	}
}

// Naming returns the log lines that contain one of the names. If skipDebug is true, it omits lines
// at debug level. The log must come from a slog.TextHandler, which writes one line per record.
func (l *Buffer) Naming(skipDebug bool, names ...string) (lines []string) {
	for line := range strings.Lines(l.String()) {
		if skipDebug && strings.Contains(line, " level=DEBUG ") {
			continue
		}
		for _, name := range names {
			if testkit.Mentions(line, name) {
				lines = append(lines, line)
				break
			}
		}
	}
	return lines
}

// KeepsQuiet fails the test if the log identifies one of the Destinations above debug level. An
// operator's log must not reveal which Destinations communicate.
func (l *Buffer) KeepsQuiet(t testing.TB, destinations ...i2p.Destination) {
	t.Helper()
	for _, d := range destinations {
		for _, line := range l.Naming(true, Names(d)...) {
			t.Errorf("log identifies a visitor above debug level: %s", line)
		}
	}
}
