package sdnotify

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/test/testkit"
)

// A manager is a fake service manager that receives notifications.
type manager struct {
	t    *testing.T
	conn *net.UnixConn
}

// listen starts a manager and points the environment to it, with a watchdog interval of usec.
func listen(t *testing.T, usec string) manager {
	t.Helper()
	path := filepath.Join(testkit.SocketDir(t), "notify")
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	t.Setenv("NOTIFY_SOCKET", path)
	t.Setenv("WATCHDOG_USEC", usec)
	return manager{t, conn}
}

// next returns the assignments in the next datagram.
func (m manager) next() []string {
	m.t.Helper()
	buf := make([]byte, 8<<10)
	_ = m.conn.SetReadDeadline(time.Now().Add(testkit.HangLimit))
	n, err := m.conn.Read(buf)
	if err != nil {
		m.t.Fatal(err)
	}
	return strings.Split(string(buf[:n]), "\n")
}

func (m manager) expect(all ...string) {
	m.t.Helper()
	if got := m.next(); !slices.Equal(got, all) {
		m.t.Fatalf("notification = %q, want %q", got, all)
	}
}

// open calls FromEnv, which must find a manager, and returns the Manager and its log.
func open(t *testing.T) (*Manager, *strings.Builder) {
	t.Helper()
	var log strings.Builder
	m, err := FromEnv(slog.New(slog.NewTextHandler(&log, nil)))
	if m == nil || err != nil {
		t.Fatalf("FromEnv = %v, %v; want a Manager", m, err)
	}
	return m, &log
}

func TestManager(t *testing.T) {
	systemd := listen(t, "60000")
	m, log := open(t)
	for _, name := range []string{"NOTIFY_SOCKET", "WATCHDOG_USEC"} {
		if _, left := os.LookupEnv(name); left {
			t.Errorf("%s is still set, so child processes would inherit it", name)
		}
	}
	answers := make(chan error)
	stop := m.Watch(func(ctx context.Context) (string, error) {
		select {
		case err := <-answers:
			return "2 of 3\nrouters", err
		case <-ctx.Done():
			return "", ctx.Err()
		}
	})
	systemd.expect("READY=1", "STATUS=started")
	answers <- nil
	systemd.expect("STATUS=2 of 3 routers", "WATCHDOG=1")
	answers <- errors.New("stuck")
	systemd.expect("STATUS=stuck")
	answers <- errors.New("stuck")
	systemd.expect("STATUS=stuck")
	answers <- nil
	systemd.expect("STATUS=2 of 3 routers", "WATCHDOG=1")
	stop()
	m.Ending(0)
	systemd.expect("STOPPING=1")
	m.Ending(2 * time.Second)
	systemd.expect("STOPPING=1", "EXTEND_TIMEOUT_USEC=2000000")
	if text := log.String(); strings.Count(text, "the service manager will kill the process") != 1 || !strings.Contains(text, "notify.TestManager") {
		t.Errorf("want one warning with a goroutine dump in the log:\n%s", text)
	}
}

func TestReload(t *testing.T) {
	systemd := listen(t, "")
	m, _ := open(t)
	refused := errors.New("sam.toml:3: no key \"junk\"")
	m.report("healthy", nil)
	systemd.expect("STATUS=healthy")
	for _, c := range []struct {
		err    error
		status string
	}{
		{refused, "STATUS=healthy; the settings before the last reload are in use, because it failed: " + refused.Error()},
		{nil, "STATUS=healthy"},
	} {
		if err := m.Reload(func() error { return c.err }); !errors.Is(err, c.err) {
			t.Errorf("Reload = %v, want %v", err, c.err)
		}
		if got := systemd.next(); len(got) != 2 || got[0] != "RELOADING=1" || !strings.HasPrefix(got[1], "MONOTONIC_USEC=") {
			t.Errorf("notification = %q, want RELOADING=1 and MONOTONIC_USEC", got)
		}
		systemd.expect("READY=1", c.status)
	}
}

func TestLongStatus(t *testing.T) {
	line := statusLine(strings.Repeat("ü", maxStatus))
	if len(line) > len("STATUS=")+maxStatus || !strings.HasSuffix(line, "ü") {
		t.Errorf("status has %d bytes and ends in %q, want at most maxStatus and a complete character", len(line), line[len(line)-4:])
	}
	if line := statusLine("x" + strings.Repeat("ü", maxStatus)); !strings.HasSuffix(line, "ü") {
		t.Errorf("status ends in %q, want a complete character", line[len(line)-4:])
	}
}

func TestNobody(t *testing.T) {
	t.Setenv("NOTIFY_SOCKET", "")
	m, err := FromEnv(slog.Default())
	if m != nil || err != nil {
		t.Fatalf("FromEnv = %v, %v; want nil, nil", m, err)
	}
	m.Watch(nil)()
	m.Ending(0)
	called := false
	if err := m.Reload(func() error { called = true; return nil }); err != nil || !called {
		t.Errorf("Reload = %v, called = %v; want nil and true", err, called)
	}
}

func TestEnvironment(t *testing.T) {
	for name, c := range map[string]struct{ socket, usec, pid, want string }{
		"relative":      {"notify", "", "", "NOTIFY_SOCKET"},
		"no number":     {"/run/x", "soon", "", "WATCHDOG_USEC"},
		"negative":      {"/run/x", "-1", "", "WATCHDOG_USEC"},
		"too long":      {"/run/x", "9223372036854775807", "", "WATCHDOG_USEC"},
		"other process": {"@x", "5", "1", ""},
		"abstract":      {"@x", "5", "", ""},
	} {
		t.Setenv("NOTIFY_SOCKET", c.socket)
		t.Setenv("WATCHDOG_USEC", c.usec)
		t.Setenv("WATCHDOG_PID", c.pid)
		m, err := FromEnv(slog.Default())
		if (c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want))) || (c.want == "" && err != nil) {
			t.Errorf("%s: FromEnv error = %v, want %q", name, err, c.want)
		}
		if name == "other process" && m.watchdog != 0 {
			t.Errorf("watchdog = %v, want 0 because WATCHDOG_PID names another process", m.watchdog)
		}
	}
}

// TestManagerGone checks that an unreachable manager only causes a log entry.
func TestManagerGone(t *testing.T) {
	systemd := listen(t, "")
	m, log := open(t)
	systemd.conn.Close()
	m.report("healthy", nil)
	if !strings.Contains(log.String(), "cannot notify the service manager") {
		t.Errorf("log = %q, want a notification failure", log)
	}
}
