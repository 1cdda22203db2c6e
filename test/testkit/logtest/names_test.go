package logtest

import (
	"encoding/hex"
	"fmt"
	"log/slog"
	"testing"

	"github.com/onelease/onelease/i2p"
)

// TestNaming checks that a Destination is found in every notation, and that debug lines can be
// excluded.
func TestNaming(t *testing.T) {
	keys, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	other, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	d := keys.Destination
	hash := d.Hash()
	for _, value := range []any{
		hash, fmt.Errorf("remote %s is gone", hash), hash.Base32(), "dial " + hash.Base32() + ":80: refused", fmt.Errorf("to %s", i2p.Base64.EncodeToString(d.Bytes())),
		hex.EncodeToString(hash[:]), i2p.Base64.EncodeToString(hash[:]),
	} {
		var l Buffer
		log := slog.New(slog.NewTextHandler(&l, &slog.HandlerOptions{Level: slog.LevelDebug}))
		log.Debug("event", "visitor", value)
		if quiet, all := l.Naming(true, Names(d)...), l.Naming(false, Names(d)...); len(quiet) != 0 || len(all) != 1 {
			t.Errorf("%v logged at debug level: got lines %q without debug and %q with debug, want 0 and 1 lines", value, quiet, all)
		}
		log.Warn("event", "visitor", value)
		if lines := l.Naming(true, Names(d)...); len(lines) != 1 {
			t.Errorf("%v logged at warn level: got lines %q, want 1 line", value, lines)
		}
		l.KeepsQuiet(t, other.Destination)
	}
}
