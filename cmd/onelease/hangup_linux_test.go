package main

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// A SIGHUP that comes while a role starts does not end it: the file is read again.
func TestEarlyHangup(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "sam.toml")
	if err := syscall.Mkfifo(file, 0o600); err != nil {
		t.Fatal(err)
	}
	text := "listen = [\"127.0.0.1:0\"]\nudp = \"none\"\n[[router]]\nname = \"a\"\naddress = \"" + freeAddr(t) + "\"\n"
	p := start(t, "sam", "--config", file)
	write := func(before func()) {
		f, err := os.OpenFile(file, os.O_WRONLY, 0) // once the process reads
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
	p.says("SAM bridge started")
	write(func() {})
	p.says("reloaded")
	p.end()
}
