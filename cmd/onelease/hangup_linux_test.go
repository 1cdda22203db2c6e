package main

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

// TestEarlyHangup checks that a SIGHUP during startup causes a reload instead of terminating the
// process.
func TestEarlyHangup(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "sam.toml")
	if err := syscall.Mkfifo(file, 0o600); err != nil {
		t.Fatal(err)
	}
	text := "listen = [\"127.0.0.1:0\"]\nudp = \"none\"\n[[router]]\nname = \"a\"\naddress = \"" + testkit.ReserveAddr(t) + "\"\n"
	p := start(t, "sam", "--config", file)
	write := func(before func()) {
		f, err := os.OpenFile(file, os.O_WRONLY, 0) // blocks until the process opens the FIFO
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		before()
		if _, err := f.WriteString(text); err != nil {
			t.Fatal(err)
		}
	}
	write(func() { p.cmd.Process.Signal(syscall.SIGHUP) })
	p.awaitLog("SAM bridge started")
	write(func() {})
	p.awaitLog("reloaded")
	p.stop()
}
