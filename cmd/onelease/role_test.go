package main

import (
	"net"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/test/testkit"
)

// TestServiceManager checks that a node notifies the service manager when it starts, reloads and
// stops, and that the status includes a reload error. packaging/testunits.sh tests against systemd
// itself.
func TestServiceManager(t *testing.T) {
	dir := testkit.SocketDir(t)
	socket, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: filepath.Join(dir, "s"), Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	t.Setenv("NOTIFY_SOCKET", filepath.Join(dir, "s"))
	t.Setenv("WATCHDOG_USEC", "60000000")
	file := filepath.Join(dir, "sam.toml")
	text := "listen = [\"127.0.0.1:0\"]\nudp = \"none\"\n[[router]]\nname = \"a\"\naddress = \"" + testkit.ReserveAddr(t) + "\"\n"
	write := func(text string) {
		testkit.WriteFile(t, file, []byte(text), 0o644)
	}
	// awaitNotification waits for a datagram containing first, and checks that it also contains
	// more. It skips STATUS datagrams that arrive earlier.
	awaitNotification := func(first string, more ...string) {
		t.Helper()
		buf := make([]byte, 4<<10)
		_ = socket.SetReadDeadline(time.Now().Add(testkit.HangLimit))
		var message string
		for !strings.Contains(message, first) {
			n, err := socket.Read(buf)
			if err != nil {
				t.Fatalf("waiting for %q: %v", first, err)
			}
			message = string(buf[:n])
			if !strings.Contains(message, first) && !strings.HasPrefix(message, "STATUS=") {
				t.Fatalf("notification = %q, want %q", message, first)
			}
		}
		for _, w := range more {
			if !strings.Contains(message, w) {
				t.Errorf("notification %q does not contain %q", message, w)
			}
		}
	}
	write(text)
	p := start(t, "sam", "--config", file)
	awaitNotification("READY=1")
	awaitNotification("STATUS=not ready; members: none is up", "WATCHDOG=1")
	write("junk = 1\n" + text)
	p.cmd.Process.Signal(syscall.SIGHUP)
	awaitNotification("RELOADING=1", "MONOTONIC_USEC=")
	awaitNotification("READY=1", "STATUS=not ready; members: none is up", "the settings before the last reload are in use", "sam.toml: line 1: unknown key \"junk\"")
	p.stop()
	awaitNotification("STOPPING=1")
}
