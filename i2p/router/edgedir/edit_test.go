package edgedir_test

import (
	"strings"
	"testing"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/edgedir"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/edgetest"
)

func TestPrepare(t *testing.T) {
	firewalled := func(ri *i2p.RouterInfo) { delete(ri.Addresses[0].Options, "port") }
	const done = "port = 1\nbandwidth = X\nlimits.transittunnels = 500000\n"
	// In want, "+" stands for the mark of a new line, and "-" for that of an old one.
	for _, test := range []struct {
		info       func(*i2p.RouterInfo)
		text, want string
	}{
		{nil, "", "limits.transittunnels = 1000000+\nbandwidth = X+\nport = 9+\n"},
		{firewalled, "[ntcp2]\nport = 0", "limits.transittunnels = 1000000+\nbandwidth = X+\nport = 20001+\n[ntcp2]\nport = 0"},
		{nil, done, done},
		{nil, done + "limits.openfiles = 4096\n", done + "limits.openfiles = 0+\n-limits.openfiles = 4096\n"},
		{nil, done + "share = 5 # low\r\nfloodfill=Yes", done + "share = 100+\r\n-share = 5 # low\r\nfloodfill = false+\r\n-floodfill=Yes"},
		{nil, "bandwidth = 300\nshare = 80\n[ntcp2]\nport = 7\n[limits]\n  transittunnels=20\n",
			"bandwidth = 300\nshare = 80\n[ntcp2]\nport = 7\n[limits]\ntransittunnels = 1000000+\n-  transittunnels=20\n"},
		{nil, "## port\n# port = 4567\nbandwidth = O\n[http]\n# port = 7070\n[limits]\n# transittunnels = 5000\n",
			"## port\nport = 9+\n# port = 4567\nbandwidth = X+\n-bandwidth = O\n[http]\n# port = 7070\n[limits]\ntransittunnels = 1000000+\n# transittunnels = 5000\n"},
	} {
		edge := testkit.Must(edgedir.Read(edgetest.WriteDir(t, test.info)))
		want := strings.NewReplacer("+", " # set by onelease setup", "-", edgedir.DisabledMark).Replace(test.want)
		got, _, err := edge.Prepare(test.text, 20001)
		if err != nil || got != want {
			t.Errorf("Prepare(%q) = %q, %v; want %q", test.text, got, err, want)
		}
		if again, _, err := edge.Prepare(got, 20002); err != nil || again != got {
			t.Errorf("Prepare(%q) = %q, %v; want no change", got, again, err)
		}
		if old := edgedir.Revert(got); old != test.text {
			t.Errorf("Revert(%q) = %q, want %q", got, old, test.text)
		}
	}
}

func TestTransitFitsIntoMemory(t *testing.T) {
	edge := testkit.Must(edgedir.Read(edgetest.WriteDir(t, nil)))
	for memory, want := range map[int64]string{100e6: "25000", 512e6: "64000", 2e9: "250000", 64e9: "1000000"} {
		edge.Memory = memory
		text, prepared, err := edge.Prepare("", 20001)
		if err != nil || !strings.Contains(text, "transittunnels = "+want+" ") || prepared.MemoryAdvice() != nil {
			t.Errorf("with %d bytes, Prepare = %q, %v; want %s transit tunnels, and no advice", memory, text, err, want)
		}
		if again, _, _ := edge.Prepare(text, 20001); again != text {
			t.Errorf("with %d bytes, a second Prepare = %q, want %q", memory, again, text)
		}
	}
	edge.Memory = 512e6
	const released = "limits.transittunnels = 1000000 # set by onelease setup\n"
	if text, _, _ := edge.Prepare(released, 20001); !strings.Contains(text, "= 64000 #") || edgedir.Revert(text) != "" {
		t.Errorf("Prepare(%q) = %q, want a limit of 64000 that can be reverted", released, text)
	}
	_, prepared, _ := edge.Prepare("limits.transittunnels = 1000000", 20001)
	if advice := prepared.MemoryAdvice(); advice == nil || !strings.Contains(advice.Fix, "64000") {
		t.Errorf("MemoryAdvice for the operator's limit = %v, want a limit of 64000", advice)
	}
}

func TestRevertSetsNoKeyTwice(t *testing.T) {
	const text = "share = 90\n" + edgedir.DisabledMark + "share = 5\n"
	if got := edgedir.Revert(text); got != text {
		t.Errorf("Revert(%q) = %q, want no change", text, got)
	}
}

func TestBandwidthLimit(t *testing.T) {
	edge := testkit.Must(edgedir.Read(edgetest.WriteDir(t, nil)))
	for value, want := range map[string]int{"X": 0, "P": 0, "350": 350, "350kb": 350, "2mb": 2000, "350 KB": 0} {
		if got := edge.With("bandwidth = " + value).BandwidthLimit(); got != want {
			t.Errorf("BandwidthLimit with %q = %d, want %d", value, got, want)
		}
	}
}
