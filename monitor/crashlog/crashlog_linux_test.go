package crashlog

import (
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/internal/dirlock"
	"github.com/onelease/onelease/internal/release"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/panictest"
)

// envExit names the way in which the test binary exits, after it has called Start.
const envExit = "ONELEASE_CHILD_EXIT"

// private stands for a visitor's text in a panic's message. It imitates a frame.
const private = "secret.i2p\nsecret.Visitor(0x1)\n\t/home/secret/secret.go:1 +0x1"

func TestMain(m *testing.M) {
	how := os.Getenv(envExit)
	if how == "" {
		os.Exit(panictest.Run(m))
	}
	_ = syscall.Setrlimit(syscall.RLIMIT_CORE, new(syscall.Rlimit))
	stop := testkit.Must(Start(os.Args[1]))
	misbehave(how)
	stop()
}

var sink [][]byte

//go:noinline
func misbehave(how string) {
	switch how {
	case "panic":
		panic(private)
	case "index":
		sink[len(how)] = nil
	case "fatal":
		new(sync.Mutex).Unlock()
	case "memory":
		_ = syscall.Setrlimit(syscall.RLIMIT_DATA, &syscall.Rlimit{Cur: 1 << 29, Max: 1 << 29})
		for range 4 { // the kernel may grant the first, whose addresses the runtime has reserved
			sink = append(sink, make([]byte, 1<<29))
		}
	case "signal", "kill":
		_ = syscall.Kill(os.Getpid(), map[string]syscall.Signal{"signal": syscall.SIGBUS, "kill": syscall.SIGKILL}[how])
		time.Sleep(time.Minute)
	}
}

func runChild(t *testing.T, dir, how, traceback string) {
	t.Helper()
	child := exec.Command(testkit.Must(os.Executable()), dir)
	child.Env = append(os.Environ(), envExit+"="+how, "GOTRACEBACK="+traceback)
	if out, err := child.CombinedOutput(); (err == nil) != (how == "clean") {
		t.Fatalf("child that exits by %q: %v\n%s", how, err, out)
	}
}

func hasRaceDetector() bool {
	info, _ := debug.ReadBuildInfo() // test binaries have it
	return slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}

func TestRealCrashes(t *testing.T) {
	const here = "crashlog.misbehave (crashlog_linux_test.go line "
	for how, want := range map[string]struct{ kinds, cause, frame string }{
		"panic": {"panic", "", here},
		"index": {"panic", "index out of range", here},
		"fatal": {"fatal error", "", here},
		// Any goroutine may be the one that is refused, and the collector uses its memory without a check.
		"memory": {"fatal error|SIGSEGV", "", "runtime."},
		"signal": {"SIGBUS", "", " line "}, // any thread may receive it
	} {
		if how == "memory" && hasRaceDetector() {
			continue // its own allocator would fail first, and exit without Go's traceback
		}
		for _, traceback := range []string{"single", "crash"} {
			t.Run(how+"/"+traceback, func(t *testing.T) {
				t.Parallel()
				dir := t.TempDir()
				runChild(t, dir, how, traceback)
				before := Read(dir)
				runChild(t, dir, "clean", traceback)
				after := Read(dir)

				text := string(testkit.Must(json.Marshal(after)))
				if len(after) != 1 || text != string(testkit.Must(json.Marshal(before))) {
					t.Fatalf("crashes = %+v before the next start and %+v after it, want the same one", before, after)
				}
				c := after[0]
				hasFrame := slices.ContainsFunc(c.Stack, func(frame string) bool { return strings.Contains(frame, want.frame) })
				isKind := slices.Contains(strings.Split(want.kinds, "|"), c.Kind)
				if !isKind || c.Cause != want.cause || c.Version != release.Number || !hasFrame {
					t.Errorf("crash = %+v, want %+v", c, want)
				}
				for _, leak := range []string{"secret", "/", "0x"} {
					if strings.Contains(text, leak) {
						t.Errorf("the crash contains %q: %s", leak, text)
					}
				}
				if _, err := os.Stat(filepath.Join(dir, dirName, outputName)); err == nil {
					t.Error("the traceback is still on the disk")
				}
			})
		}
	}
}

func TestKillsDoNotDisplaceCrashes(t *testing.T) {
	dir := t.TempDir()
	runChild(t, dir, "clean", "single")
	if files := testkit.Must(os.ReadDir(dir)); len(files) != 0 {
		t.Fatalf("files after a shutdown = %v, want none", files)
	}
	runChild(t, dir, "panic", "single")
	for range maxCrashes + 2 {
		runChild(t, dir, "kill", "single")
	}
	if crashes := Read(dir); len(crashes) != maxCrashes || crashes[0].Kind != "panic" || crashes[1].Kind != Killed {
		t.Errorf("crashes = %+v, want the panic and %d kills", crashes, maxCrashes-1)
	}
}

func TestRunningProcessHasNotCrashed(t *testing.T) {
	dir := t.TempDir()
	stop := testkit.Must(Start(dir))
	defer stop()
	if _, err := Start(dir); !errors.Is(err, dirlock.ErrLocked) {
		t.Errorf("second Start = %v, want %v", err, dirlock.ErrLocked)
	}
	if crashes := Read(dir); len(crashes) != 0 {
		t.Errorf("crashes = %+v, want none", crashes)
	}
}

func FuzzSummarize(f *testing.F) {
	f.Add("panic: x\n\ngoroutine 1 [running]:\nexample.com/a/b.(*T[...]).f(0x1, {0x2})\n\t/home/a/b.go:3 +0x1\n")
	f.Add("SIGSEGV: segmentation violation\n")
	f.Fuzz(func(t *testing.T, traceback string) {
		c := summarize(traceback)
		if c.Kind == "" || len(c.Stack) > maxFrames || strings.Contains(strings.Join(c.Stack, " "), "/") {
			t.Errorf("summarize(%q) = %+v, want a kind, and a short stack without paths", traceback, c)
		}
	})
}
