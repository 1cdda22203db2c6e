package plugin

import (
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/backend/healthcheck"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

const testHang = 4 * time.Second

func startSerial(t *testing.T, hang time.Duration) *rig {
	r := start(t, Config{Path: program(t, "serial"), Dir: t.TempDir(), DrainLimit: time.Hour}, func(s *Supervisor) { s.timing.hang = hang })
	r.node.await(t, webPort).Close()
	return r
}

// send opens a stream, and sends the beginning of a request.
func (r *rig) send(format string, args ...any) net.Conn {
	conn := r.node.await(r.t, webPort)
	r.t.Cleanup(func() { conn.Close() })
	fmt.Fprintf(conn, format, args...)
	return conn
}

func TestHungPluginIsRestarted(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	for name, request := range map[string]string{
		"page": "GET / HTTP/1.0\r\n\r\n",
		"form": "POST / HTTP/1.0\r\nContent-Length: 2\r\n\r\nab",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := startSerial(t, testHang)
			dir, hasData := r.sup.store, name == "form"
			if hasData {
				testkit.WriteFile(t, dir.Data()+"/notes", "", 0o600)
			}
			r.get("/bug")
			r.send("%s", request)
			testkit.Until(t, "the plugin is restarted", func() bool { return r.sup.Stats().Restarts == 1 })

			r.expectPage("after the restart", "ok")
			if log := r.logs.String(); !strings.Contains(log, "sync.(*Mutex).Lock") {
				t.Error("the log lacks the goroutine that waits for the lock")
			}
			if reason := r.sup.Stats().LastExit.Reason; !strings.Contains(reason, "no progress") {
				t.Errorf("last exit = %q, want the lack of progress", reason)
			}
			if record := dir.UncleanStop(); strings.Contains(record, "no progress") != hasData {
				t.Errorf("unclean stop = %q, want the lack of progress = %v", record, hasData)
			}
		})
	}
}

func TestBusyPluginIsNotRestarted(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	const busy = 2 * testHang
	for name, occupy := range map[string]func(*rig){
		"abandoned queue": func(r *rig) {
			for range 32 {
				conn := r.send("GET /sleep?%v HTTP/1.0\r\n\r\n", busy/32)
				time.AfterFunc(time.Second, func() { conn.Close() })
			}
		},
		"computation": func(r *rig) { r.send("GET /compute?%v HTTP/1.0\r\n\r\n", busy) },
		"stalled upload": func(r *rig) {
			conn := r.send("POST /upload HTTP/1.0\r\nContent-Length: 2\r\n\r\na")
			time.AfterFunc(busy, func() { io.WriteString(conn, "b") })
		},
		"stalled download": func(r *rig) {
			conn := r.send("GET /download HTTP/1.0\r\n\r\n")
			time.AfterFunc(busy, func() { io.Copy(io.Discard, conn) })
		},
		"idle visitor": func(r *rig) { r.send("GET / HT"); time.Sleep(busy) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := startSerial(t, testHang)
			occupy(r)
			time.Sleep(testHang / 4)
			r.expectPage("behind the busy visitor", "ok")
			if restarts := r.sup.Stats().Restarts; restarts != 0 {
				t.Errorf("restarts = %d, want 0", restarts)
			}
		})
	}
}

func TestHungPluginDoesNotProlongAStop(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	for _, isSuspected := range []bool{false, true} {
		r := startSerial(t, testHang)
		r.get("/bug")
		r.send("GET / HTTP/1.0\r\n\r\n")
		if i := r.sup.running(); isSuspected {
			testkit.Until(t, "the plugin is suspected", func() bool { return i.suspected.Load() || i.hung.Load() })
		}
		r.stop() // long before the drain limit
	}
}

// TestOnlyAHungPluginLosesItsTimeToSave has a plugin that has been silent for long enough to be suspected.
func TestOnlyAHungPluginLosesItsTimeToSave(t *testing.T) {
	t.Parallel()
	for isComputing, want := range map[bool]time.Duration{false: 12 * time.Second, true: 310 * time.Second} {
		s := &Supervisor{cfg: Config{DrainLimit: 5 * time.Minute}, timing: defaultTiming}
		i := &instance{s: s, state: Running, data: new(dataSocket)}
		i.judgeSilence(t.Context(), &silence{began: time.Now().Add(-20 * time.Second), cancelCheck: func() {}}, isComputing)
		if got, _ := i.exitTimeout(s.pauseLimit()); got != want {
			t.Errorf("time until the kill = %v while it computes: %v, want %v", got, isComputing, want)
		}
	}
}

func TestRestartComesBeforeAMove(t *testing.T) {
	t.Parallel()
	i := &instance{s: &Supervisor{timing: defaultTiming}, state: Running}
	i.s.instances = []*instance{i}
	i.pagesErr.Store(new(healthcheck.ErrNoResponse))
	i.suspected.Store(true)
	if err := i.s.Health(); !errors.Is(err, healthcheck.ErrBusy) {
		t.Errorf("Health before the restart = %v, want a failure that moves no live copy", err)
	}

	i.s.hungAt.Store(new(time.Now()))
	if err := i.s.Health(); err == nil || errors.Is(err, healthcheck.ErrBusy) {
		t.Errorf("Health after a restart has not helped = %v, want a plain failure", err)
	}
}
