package edgedir

import (
	"net"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit"
)

func TestListenerIdentifiesTheProcess(t *testing.T) {
	ln := testkit.Must(net.Listen("tcp4", "127.0.0.1:0"))
	_, port, _ := net.SplitHostPort(ln.Addr().String())
	e := &Edge{Dir: filepath.Dir(testkit.TempFile(t, infoFile, "", 0o640)), Info: &i2p.RouterInfo{}, config: settings{"port": port}}
	first := e.Listener()
	if again := e.Listener(); first == 0 || again != first {
		t.Errorf("Listener = %d and then %d, want the same inode", first, again)
	}

	ln.Close()
	if ln, err := net.Listen("tcp4", ln.Addr().String()); err == nil { // another test may have taken the port
		defer ln.Close()
	}
	if e.Listener() == first {
		t.Error("Listener is unchanged after a restart")
	}
}

// TestStallNamesNoUnknownCause covers the packaged units, which cannot see i2pd's process.
func TestStallNamesNoUnknownCause(t *testing.T) {
	ln := testkit.Must(net.Listen("tcp4", "127.0.0.1:0"))
	defer ln.Close()
	port := ln.Addr().(*net.TCPAddr).AddrPort().Port()
	e := &Edge{Dir: filepath.Dir(testkit.TempFile(t, infoFile, "", 0o640))}
	if stall := e.Stall(port); stall != "" {
		t.Errorf("Stall of an idle listener = %q, want none", stall)
	}

	defer testkit.Must(net.Dial("tcp4", ln.Addr().String())).Close()
	testkit.Until(t, "the waiting connection is seen", func() bool { return e.Stall(port) != "" })
	if stall := e.Stall(port); !strings.Contains(stall, "accepts no connections") || strings.Contains(stall, "files") {
		t.Errorf("Stall = %q, want the symptom without a cause", stall)
	}
}
