// Package sdnotify reports the state of the process to a service manager (systemd) with the
// datagrams of sd_notify(3): that it has started, is reloading or is stopping, a status line, and
// watchdog keep-alives. A process that was not started by a service manager sends nothing.
//
//	manager, err := sdnotify.FromEnv(log)
//	defer manager.Watch(look)()
package sdnotify

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/onelease/onelease/internal/plaintext"
)

// A Manager is the service manager that started this process. It is nil if there is none.
type Manager struct {
	path     string
	watchdog time.Duration // 0 if there is no watchdog
	log      *slog.Logger

	mu sync.Mutex
	// status is the last status sent. reloadErr describes a failed reload, and is appended to every
	// status.
	status, reloadErr string
}

// FromEnv returns the manager that the environment names, or nil if there is none. It removes the
// variables from the environment, so that child processes cannot send notifications on this
// process's behalf.
func FromEnv(log *slog.Logger) (*Manager, error) {
	path := takeEnv("NOTIFY_SOCKET")
	usec := takeEnv("WATCHDOG_USEC")
	pid := takeEnv("WATCHDOG_PID")
	if path == "" {
		return nil, nil
	}
	if !filepath.IsAbs(path) && path[0] != '@' {
		return nil, fmt.Errorf("NOTIFY_SOCKET %q: want a path, or a name after @", path)
	}
	m := &Manager{path: path, log: log}
	if usec == "" || (pid != "" && pid != strconv.Itoa(os.Getpid())) {
		return m, nil
	}
	n, err := strconv.ParseInt(usec, 10, 64)
	if err != nil || n <= 0 || n > int64(maxWatchdog/time.Microsecond) {
		return nil, fmt.Errorf("WATCHDOG_USEC %q: want microseconds, up to %v", usec, maxWatchdog)
	}
	m.watchdog = time.Duration(n) * time.Microsecond
	return m, nil
}

// maxWatchdog is the largest accepted WATCHDOG_USEC.
const maxWatchdog = 365 * 24 * time.Hour

func takeEnv(name string) string {
	value := os.Getenv(name)
	os.Unsetenv(name)
	return value
}

// sendTimeout bounds sending a datagram, so that a manager that does not read cannot block the
// process.
const sendTimeout = time.Second

// write sends the assignments in one datagram. It uses a new socket each time, because the manager
// may have recreated its own.
func (m *Manager) write(assignments ...string) error {
	conn, err := net.DialTimeout("unixgram", m.path, sendTimeout)
	if err != nil {
		return fmt.Errorf("notify the service manager: %w", err)
	}
	defer conn.Close()
	if err = conn.SetWriteDeadline(time.Now().Add(sendTimeout)); err == nil {
		_, err = conn.Write([]byte(strings.Join(assignments, "\n")))
	}
	if err != nil {
		return fmt.Errorf("notify the service manager: %w", err)
	}
	return nil
}

// send is like write, but only logs a failure.
func (m *Manager) send(assignments ...string) {
	if err := m.write(assignments...); err != nil {
		m.log.Warn("cannot notify the service manager", "err", err)
	}
}

// Reload calls reload, and notifies the manager that a reload is in progress. An error remains in
// the status until a reload succeeds.
func (m *Manager) Reload(reload func() error) error {
	if m == nil {
		return reload()
	}
	m.send("RELOADING=1", "MONOTONIC_USEC="+strconv.FormatInt(monotonic().Microseconds(), 10))
	err := reload()
	m.mu.Lock()
	m.reloadErr = ""
	if err != nil {
		m.reloadErr = "; the settings before the last reload are in use, because it failed: " + err.Error()
	}
	line := statusLine(m.status, m.reloadErr)
	m.mu.Unlock()
	m.send("READY=1", line)
	return err
}

// Ending notifies the manager that the process is stopping, and that this may take up to timeout.
// If timeout is 0 the manager's own timeout applies.
func (m *Manager) Ending(timeout time.Duration) {
	if m == nil {
		return
	}
	assignments := []string{"STOPPING=1"}
	if timeout > 0 {
		assignments = append(assignments, "EXTEND_TIMEOUT_USEC="+strconv.FormatInt(timeout.Microseconds(), 10))
	}
	m.send(assignments...)
}

// maxStatus is the maximum length of a status, in bytes. systemd accepts datagrams of 4 KiB.
const maxStatus = 1 << 10

// statusLine returns the STATUS assignment, as one printable line.
func statusLine(parts ...string) string {
	line := strings.Join(strings.Fields(strings.Join(parts, "")), " ")
	return "STATUS=" + plaintext.Truncate(plaintext.Line(line), maxStatus)
}

var errStopped = errors.New("status reporting stopped")
