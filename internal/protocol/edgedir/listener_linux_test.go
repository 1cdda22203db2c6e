package edgedir

import (
	"net"
	"path/filepath"
	"testing"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/testkit"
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
