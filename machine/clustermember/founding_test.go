package clustermember

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"testing"

	"github.com/onelease/onelease/cluster/dialer"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// founderConfig returns the configuration for a new directory with existing keys.
func founderConfig(t *testing.T) Config {
	cfg, keys := singleConfig(t)
	cfg.Dir = t.TempDir()
	cfg.Preset = raftstate.LAN()
	cfg.Sites[0].Dir = cfg.Dir
	cfg.Sites[0].Keys = keys
	return cfg
}

// call connects to a machine's port, speaks, and waits until the machine has closed the connection.
func call(t *testing.T, m *Machine, speak func(net.Conn)) {
	conn, err := net.Dial("tcp", m.port.tcp.Addr().String())
	testkit.Check(t, err)
	defer conn.Close()
	speak(conn)
	conn.(*net.TCPConn).CloseWrite()
	io.Copy(io.Discard, conn)
}

// refuseCertificate is a client of the given protocols that trusts another CA.
func refuseCertificate(protocols ...string) func(net.Conn) {
	return func(conn net.Conn) {
		tls.Client(conn, &tls.Config{ServerName: "east", NextProtos: protocols}).Handshake()
	}
}

func TestPortScanDoesNotStopAFounder(t *testing.T) {
	switches.SkipUnlessSlow(t)
	m := startMachine(t, founderConfig(t))
	if !m.isProvisional() {
		t.Fatal("the new cluster is not provisional")
	}
	for _, text := range []string{"", "GET / HTTP/1.0\r\n\r\n", "onelease-raft/1"} {
		call(t, m, func(conn net.Conn) { io.WriteString(conn, text) })
	}
	call(t, m, refuseCertificate())
	call(t, m, refuseCertificate("h2", "http/1.1"))

	testkit.Check(t, m.ConfirmFounding(t.Context()))
	if warning := m.OtherClusterWarning(); warning != "" {
		t.Errorf("warning after a port scan = %q, want none", warning)
	}
	testkit.Check(t, m.Close())
	if startMachine(t, m.cfg).isProvisional() {
		t.Error("a confirmed cluster is provisional again after a restart")
	}
}

func TestOnlyANewDirectoryWithKeysIsChecked(t *testing.T) {
	converted, _ := singleConfig(t)
	withoutKeys := founderConfig(t)
	withoutKeys.Sites[0].Keys = nil
	for name, cfg := range map[string]Config{"a single machine's directory": converted, "a new site": withoutKeys} {
		m := startMachine(t, cfg)
		call(t, m, refuseCertificate(dialer.ForwardProtocol))
		if err := m.ConfirmFounding(t.Context()); err != nil {
			t.Errorf("%s: ConfirmFounding = %v, want nil", name, err)
		}
	}
}

func TestInterruptedFoundingIsCheckedAgain(t *testing.T) {
	switches.SkipUnlessSlow(t)
	cfg := founderConfig(t)
	testkit.Check(t, startMachine(t, cfg).Close())

	m := startMachine(t, cfg)
	call(t, m, refuseCertificate(dialer.ForwardProtocol))
	if err := m.ConfirmFounding(t.Context()); !errors.Is(err, userfile.ErrMistake) {
		t.Fatalf("ConfirmFounding = %v, want a refusal", err)
	}
	testkit.Check(t, m.Close())
	if files := testkit.Must(os.ReadDir(cfg.Dir)); len(files) != 1 {
		t.Errorf("the refused cluster has left %v, want only the lock", files)
	}

	// The old cluster has been stopped.
	testkit.Check(t, startMachine(t, cfg).ConfirmFounding(t.Context()))
}
