package logtest

import (
	"encoding/hex"
	"strings"
	"testing"

	"github.com/onelease/onelease/i2p"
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
			if hasWord(line, name) {
				lines = append(lines, line)
				break
			}
		}
	}
	return lines
}

// maxShortName is the length up to which a name matches only as a whole word, because longer base64
// text could contain it by chance.
const maxShortName = 6

func hasWord(line, name string) bool {
	for at := strings.Index(line, name); at >= 0; {
		end := at + len(name)
		if len(name) > maxShortName || (!isBase64(line, at-1) && !isBase64(line, end)) {
			return true
		}
		next := strings.Index(line[end:], name)
		if next < 0 {
			return false
		}
		at = end + next
	}
	return false
}

// isBase64 reports whether text has a base64 character at index i.
func isBase64(text string, i int) bool {
	return i >= 0 && i < len(text) && strings.IndexByte(alphabet, text[i]) >= 0
}

// alphabet is I2P's base64 alphabet.
const alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-~"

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
