package family

import (
	"context"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// startScript runs a script in a new family and directory, and waits until it has created the file "ready".
func startScript(t *testing.T, script string) (f Family, dir string) {
	f = New()
	dir = t.TempDir()
	cmd := f.Command(Limits{}, "/bin/sh", []string{"sh", "-c", script})
	cmd.Dir = dir
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	testkit.Check(t, cmd.Start())
	f.Group = cmd.Process.Pid
	t.Cleanup(func() {
		f.Kill()
		cmd.Wait()
	})

	testkit.Until(t, "the script's start", func() bool { return userfile.Exists(filepath.Join(dir, "ready")) })
	return f, dir
}

const idle = "while :; do sleep 0.05; done"

func wantStopped(t *testing.T, f Family, dir string, timeout time.Duration, want string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()

	isEmpty := f.Stop(ctx, f.Group)
	if got, _ := os.ReadFile(filepath.Join(dir, "log")); !isEmpty || string(got) != want {
		t.Errorf("Stop = %v, and log = %q; want true, and %q", isEmpty, got, want)
	}
}

// TestServerStopsBeforeItsDaemon has a server that saves with another program, and needs its database for that.
func TestServerStopsBeforeItsDaemon(t *testing.T) {
	stranger, _ := startScript(t, ">ready; "+idle)
	f, dir := startScript(t, `trap 'sleep 0.3 && echo server >>log; exit' TERM
		(setsid sh -c 'trap "echo database >>log; exit" TERM; >ready; `+idle+`' &)
		`+idle)

	wantStopped(t, f, dir, testkit.HangLimit, "server\ndatabase\n")
	if len(stranger.Members()) == 0 {
		t.Error("another family was stopped too")
	}
}

// TestShellDelaysNoSignal has a shell that runs its trap only once its child has exited.
func TestShellDelaysNoSignal(t *testing.T) {
	switches.SkipUnlessSlow(t)
	f, dir := startScript(t, `trap 'echo shell >>log; exit' TERM; sh -c 'trap "echo child >>log; exit" TERM; >ready; `+idle+`'`)
	wantStopped(t, f, dir, 10*time.Second, "child\nshell\n")
}

func TestKillReachesDaemons(t *testing.T) {
	f, _ := startScript(t, `(env -i setsid sh -c 'trap "" TERM; >ready; `+idle+`' &)`)

	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if f.Stop(ctx, 0) {
		t.Fatal("Stop = true beside a daemon that ignores its signal")
	}

	f.Kill()
	testkit.Until(t, "the daemon's exit", func() bool { return len(f.Members()) == 0 })
}

func TestParse(t *testing.T) {
	f := New()
	f.Group = 42
	for text, want := range map[string]Family{f.String(): f, "42": {Group: 42}, "": {}, "1 0": {}, "-1 18446744073709551615": {}} {
		if got := Parse(text); got != want {
			t.Errorf("Parse(%q) = %+v, want %+v", text, got, want)
		}
	}
}
