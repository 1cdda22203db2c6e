package plugin

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/pluginpb"
	"github.com/onelease/onelease/backend/pluginwire"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/panictest"
)

// TestMain also lets the test binary run as a plugin. It is then invoked through a symlink named
// after a kind in fakes, optionally followed by a dash and a version.
func TestMain(m *testing.M) {
	if os.Getenv(handshake.MagicCookieKey) == "" {
		os.Exit(panictest.Run(m))
	}
	kind, version, _ := strings.Cut(filepath.Base(os.Args[0]), "-")
	f := &fake{version: strings.TrimSuffix(version, ".plugin")}
	if kind == "served" {
		backend.Serve(backend.ServiceFunc(served), backend.ServeVersion(f.version))
	}
	if kind == "store" {
		backend.Serve(&store{word: new(atomic.Pointer[string])})
	}
	if kind == "notes" {
		backend.Serve(notesApp(f.version))
	}
	if kind == "saver" {
		backend.Serve(saverApp(f.version))
	}
	if kind == "plain" {
		backend.Serve(plainApp(f.version))
	}
	if kind == "watching" {
		backend.Serve(watchingApp(f.version))
	}
	if kind == "feed" {
		backend.Serve(feedApp(f.version))
	}
	if kind == "careless" {
		serveCareless(f.version)
	}
	if kind == "unchecked" {
		serveUnchecked(f.version)
	}
	if kind == "http2" {
		backend.Serve(http2App())
	}
	if kind == "grpc" {
		backend.Serve(grpcApp())
	}
	if kind == "client" {
		backend.Serve(clientApp(f.version))
	}
	if kind == "serial" {
		backend.Serve(serialApp())
	}
	if app := webApp(kind, f.version); app != nil {
		backend.Serve(app)
	}
	if kind == "eager" { // like a program that opens its database in main
		testkit.Must(os.Create(os.Getenv("STATE_DIRECTORY") + "/db"))
		backend.Serve(backend.ServiceFunc(logsByDefault), backend.ServeVersion(os.Getenv("STATE_DIRECTORY")))
	}
	if kind == "dutiful" {
		backend.Serve(backend.ServiceFunc(dutiful))
	}
	if kind == "sick" {
		backend.Serve(backend.ServiceFunc(sick))
	}
	if early := earlyFakes[kind]; early != nil {
		early()
		os.Exit(0)
	}
	f.run = fakes[kind]
	f.serve(handshake)
}

// sleep blocks for a long time. It avoids select{}, which without cgo makes the runtime exit with a
// deadlock error.
func sleep() { time.Sleep(time.Hour) }

// earlyFakes misbehave before completing the plugin handshake.
var earlyFakes = map[string]func(){
	"garbage": func() { fmt.Println("Hello, World!\x1b[31m") },
	"quiet":   func() {},
	"hang":    sleep,
	"binary":  func() { os.Stdout.Write(make([]byte, 1<<20)) },
	"tcp":     func() { fmt.Println("1|1|tcp|192.0.2.1:22|grpc|"); sleep() },
	"netrpc":  func() { fmt.Println("1|1|unix|/tmp/none|netrpc|"); sleep() },
	"nobody":  func() { fmt.Println("1|1|unix|/tmp/onelease-there-is-none|grpc|"); sleep() },
	"dies":    func() { fmt.Fprintln(os.Stderr, "panic: cannot find my files"); os.Exit(3) },
	"future": func() {
		h := handshake
		h.ProtocolVersion = 7
		new(fake).serve(h)
	},
}

// fakes maps names to plugin behaviours. Run returns their error.
var fakes = map[string]func(*fake) error{
	"good":     (*fake).work,
	"unready":  func(f *fake) error { sleep(); return nil },
	"settings": func(f *fake) error { return status.Error(codes.InvalidArgument, "line 3: no such key: colour") },
	"fails": func(f *fake) error {
		f.ready()
		return status.Error(codes.Internal, "the database is unreachable")
	},
	"done": func(f *fake) error { f.ready(); return nil },
	"floods": func(f *fake) error {
		go func() {
			line := []byte(strings.Repeat("all work and no play ", 10) + "\n")
			for {
				syscall.Write(2, line)
			}
		}()
		return f.work()
	},
	"chatters": func(f *fake) error {
		fmt.Println("on standard output")
		fmt.Fprintln(os.Stderr, "on standard error")
		syscall.Write(2, []byte(`{"@level":"warn","@message":"in JSON","n":7}`+"\n"))
		syscall.Write(1, []byte("straight to standard output\n"+strings.Repeat("x", 100_000)+"\n"))
		return f.work()
	},
	"forks": func(f *fake) error {
		child := exec.Command("/bin/sleep", "1000")
		child.Stdout, child.Stderr = os.NewFile(1, ""), os.NewFile(2, "")
		if err := child.Start(); err != nil {
			return err
		}
		syscall.Write(2, fmt.Appendf(nil, "child %d\n", child.Process.Pid))
		return f.work()
	},
	"escapes": func(f *fake) error {
		child := exec.Command("/bin/sleep", "1000")
		child.Stdout, child.Stderr = os.NewFile(1, ""), os.NewFile(2, "")
		child.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
		if err := child.Start(); err != nil {
			return err
		}
		syscall.Write(2, fmt.Appendf(nil, "child %d\n", child.Process.Pid))
		return f.work()
	},
	"stubborn":  func(f *fake) error { f.stubborn = true; return f.work() },
	"refuses":   func(f *fake) error { f.handle = func(c *pluginwire.Conn) { c.Reset() }; return f.work() },
	"sleeps":    func(f *fake) error { f.ignore = true; return f.work() },
	"late":      func(f *fake) error { time.Sleep(300 * time.Millisecond); return f.work() },
	"portless":  func(f *fake) error { f.portless = true; return f.work() },
	"moves":     func(f *fake) error { f.portless, f.otherPort = true, 81; return f.work() },
	"stumbles":  func(f *fake) error { f.stumbles = true; return f.work() },
	"unhealthy": func(f *fake) error { f.problem = "the database is unreachable"; return f.work() },
	"deaf": func(f *fake) error {
		f.ready()
		f.open(1, 6, 7)
		select {}
	},
	"breaks": func(f *fake) error {
		f.ready()
		f.out.Send(&pluginpb.FromPlugin{})
		f.open(1, 4711, 1<<20)
		f.open(2, 6, 7)
		f.open(2, 6, 7)
		net.Dial("unix", f.start.DataSocket)
		if c, err := net.Dial("unix", f.start.DataSocket); err == nil {
			c.Write(make([]byte, 1000))
		}
		_, err := pluginwire.AcceptStream(context.Background(), f.start.DataSocket, f.token(), 99)
		fmt.Fprintf(os.Stderr, "no such stream: %v\n", err)
		return f.work()
	},
	"misspeaks": func(f *fake) error {
		f.ready()
		f.open(1, 18, echoPort)
		for {
			m, err := f.out.Recv()
			if err != nil || m.GetDrain() != nil {
				return err
			}
			if c, err := net.Dial("unix", f.start.DataSocket); m.GetOpened() != nil && err == nil {
				defer c.Close()
				c.Write(pluginwire.Preface{Token: f.token(), Role: pluginwire.Packets, ID: 1}.AppendTo(nil))
				c.Write([]byte{6, 0, 0, 1, 0}) // a datagram without an address
			}
		}
	},
	"hungry": func(f *fake) error {
		for hoard := []byte{1}; ; {
			hoard = append(hoard, hoard...)
		}
	},
}
