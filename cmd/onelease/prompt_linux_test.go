package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/onelease/onelease/test/docs"
	"github.com/onelease/onelease/test/testkit"
)

// openTerminal returns the user's and the program's end of a pseudoterminal.
func openTerminal(t *testing.T) (user, program *os.File) {
	t.Helper()
	user, program, err := docs.OpenTerminal()
	if err != nil {
		t.Skip(err)
	}
	t.Cleanup(func() { user.Close(); program.Close() })
	return user, program
}

// typeLine waits until echo is disabled, which happens just after the prompt is printed, and then
// types a line.
func typeLine(t *testing.T, user, terminal *os.File, line string) {
	t.Helper()
	testkit.Until(t, "terminal echo to be disabled", func() bool {
		state, err := unix.IoctlGetTermios(int(terminal.Fd()), unix.TCGETS)
		testkit.Check(t, err)
		return state.Lflag&unix.ECHO == 0
	})
	fmt.Fprintln(user, line)
}

// startOnTerminal starts onelease with the terminal as its stdin.
func startOnTerminal(t *testing.T, terminal *os.File, args ...string) *process {
	t.Helper()
	d := &process{t: t, cmd: program(t, args...)}
	d.cmd.Stdin, d.cmd.Stderr = terminal, d
	if err := d.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if d.cmd.ProcessState == nil {
			d.kill()
		}
	})
	return d
}

// TestPrompt checks mismatched passphrases, Ctrl-C at a prompt and an invalid token, and that the
// input is never echoed.
func TestPrompt(t *testing.T) {
	t.Parallel()
	user, terminal := openTerminal(t)
	initArgs := []string{"cluster", "init", "--dir", filepath.Join(t.TempDir(), "b1"), "--name", "b1", "--address", "127.0.0.1:1", "--keys", keyFile(t)}
	d := startOnTerminal(t, terminal, initArgs...)
	d.awaitLog("New passphrase for the Destination's keys: ")
	typeLine(t, user, terminal, "correct horse")
	d.awaitLog("Repeat the passphrase: ")
	typeLine(t, user, terminal, "battery staple")
	d.wantFailure("differ: nothing was created")

	d = startOnTerminal(t, terminal, initArgs...)
	d.awaitLog("New passphrase")
	d.cmd.Process.Signal(os.Interrupt)
	d.wantFailure("interrupted")

	d = startOnTerminal(t, terminal, "cluster", "join", "--dir", filepath.Join(t.TempDir(), "b2"))
	d.awaitLog("Token: ")
	typeLine(t, user, terminal, strings.Repeat("horse", 99))
	d.wantFailure("not a join token")

	shown := make([]byte, 4096)
	user.SetReadDeadline(time.Now().Add(testkit.HangLimit))
	terminal.WriteString("end") // so that there is something to read
	n, _ := user.Read(shown)
	if s := string(shown[:n]); strings.Contains(s, "horse") || strings.Contains(s, "staple") {
		t.Errorf("terminal echoed secret input: %q", s)
	}
}

// wantFailure waits for the process to exit, and checks that the exit code is 1 and that stderr
// contains text.
func (d *process) wantFailure(text string) {
	d.t.Helper()
	if got := code(d.t, waitOrKill(d.cmd)); got != exitFailed || !strings.Contains(d.log(), text) {
		d.t.Errorf("exit code %d, want %d and %q: %s", got, exitFailed, text, d.log())
	}
}
