package sam

import (
	"bytes"
	"testing"
)

func TestLineFullReachesTheBackend(t *testing.T) {
	for _, want := range []bool{false, true} {
		line, _, _ := bytes.Cut(appendReceivedFrom(nil, Packet{Data: []byte("x"), Anonymous: 1, LineFull: want}), []byte("\n"))
		var cmd Command
		if err := cmd.Parse(line); err != nil {
			t.Fatal(err)
		}

		var got Packet
		if err := new(PacketClient).readSender(&cmd, &got); err != nil || got.LineFull != want {
			t.Errorf("LineFull of %q = %v, %v; want %v", line, got.LineFull, err, want)
		}
	}
}
