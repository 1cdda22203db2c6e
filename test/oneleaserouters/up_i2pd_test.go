package oneleaserouters

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/test/i2pd"
)

// TestUp runs "onelease up" on two of the routers. A browser behind i2pd's HTTP proxy is unaffected
// when a router is drained and restarted, and waits only briefly when the site is restarted.
func TestUp(t *testing.T) {
	const port = "4444"
	w := newWorld(t, i2pd.Config{Routers: 8, Floodfills: 5, Args: map[int][]string{6: httpProxy(port)}})
	web := httptest.NewServer(handler)
	t.Cleanup(web.Close)
	s := &site{world: w, Process: i2pd.NewProcess("onelease up", filepath.Join(t.TempDir(), "log")), dir: filepath.Join(t.TempDir(), "site")}
	s.args = []string{"up", "--dir", s.dir, "--proxy", web.URL, "--hops", "2", "--drain-limit", "1s"}
	for i, r := range w.routers[:2] {
		s.args = append(s.args, "--router", names[i]+"="+filepath.Join(r.dir, "router.access"))
	}
	t.Cleanup(func() {
		s.Kill()
		if t.Failed() {
			t.Logf("last output of %v: %q", s, s.LastWords(40))
		}
	})
	s.launch()
	keys, err := i2p.ReadKeyFile(filepath.Join(s.dir, onelease.KeysFile))
	if err != nil {
		t.Fatal(err)
	}
	v := behindProxy(port, keys.Destination.Base32())
	ctx, cancel := context.WithTimeout(t.Context(), time.Duration(soakRounds(5))*4*time.Minute)
	defer cancel()
	if _, err := v.awaitPage(ctx); err != nil {
		t.Fatal(err)
	}

	// Request pages continuously. None may fail or stall.
	stop, worst := v.browse(ctx)
	for i, r := range w.routers[:2] {
		// The drain is refused until the other router has tunnels again.
		if err := s.Await(ctx, "drain "+names[i], func() error { return s.run("drain", names[i], "--fast") }); err != nil {
			t.Fatal(err)
		}
		r.Kill()
		r.launch()
		r.awaitReady()
		if err := s.run("undrain", names[i]); err != nil {
			t.Fatal(err)
		}
	}
	stop()
	longest, err := worst()
	t.Logf("both routers drained and restarted: the slowest page took %v", longest)
	if err != nil || longest > pageTimeout {
		t.Errorf("slowest page took %v with error %v, want at most %v and nil", longest, err, pageTimeout)
	}

	// Restart the site, gracefully and by force, during a download and an upload.
	waits, closeTimes := map[syscall.Signal][]time.Duration{}, map[syscall.Signal][]time.Duration{}
	for range soakRounds(15) {
		for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL} {
			transfersDone := v.startSlowTransfers(ctx)
			if err := syscall.Kill(s.Pid(), signal); err != nil {
				t.Fatal(err)
			}
			s.awaitExit(ctx)
			began := time.Now()
			s.launch()
			if _, err := v.awaitPage(ctx); err != nil {
				t.Fatal(err)
			}
			waits[signal] = append(waits[signal], time.Since(began))
			select {
			case <-transfersDone:
			case <-time.After(pageTimeout):
				t.Fatalf("after a restart with %v the download or the upload hangs, want both to continue or fail", signal)
			}
			closeTimes[signal] = append(closeTimes[signal], time.Since(began))
		}
	}
	// After a finished page the site has nothing to wait for, although i2pd never acknowledges its
	// CLOSE. Waiting for that acknowledgement would take 15 s.
	s.Kill()
	s.args = append(s.args, "--drain-limit", "5m")
	s.launch()
	if _, err := v.awaitPage(ctx); err != nil {
		t.Fatal(err)
	}
	v.client.CloseIdleConnections()
	time.Sleep(time.Second)
	began := time.Now()
	if err := syscall.Kill(s.Pid(), syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	s.awaitExit(ctx)
	if t.Logf("SIGTERM without a transfer: exit after %v", time.Since(began)); time.Since(began) > 10*time.Second {
		t.Error("exit took more than 10s, want no wait for a finished stream")
	}
	for signal, all := range waits {
		slices.Sort(all)
		median, longest := all[(len(all)-1)/2].Round(time.Millisecond), all[len(all)-1].Round(time.Millisecond)
		t.Logf("%d restarts with %v: next page after %v (median), %v (max); open streams closed after at most %v",
			len(all), signal, median, longest, slices.Max(closeTimes[signal]).Round(time.Millisecond))
		if (len(all) > 2 && median > 3*time.Second) || longest > pageTimeout {
			t.Errorf("after a restart with %v the next page took %v (median), %v (max); want at most 3s and %v", signal, median, longest, pageTimeout)
		}
	}
}

// A site is an "onelease up" process.
type site struct {
	*i2pd.Process
	world *testNetwork
	dir   string
	args  []string
}

// launch starts the process, and returns when the site is served.
func (s *site) launch() {
	s.world.t.Helper()
	if err := s.Launch(exec.Command(s.world.program, s.args...)); err != nil {
		s.world.t.Fatal(err)
	}
	s.awaitReady()
}

var errNotReady = errors.New("not ready")

func (s *site) awaitReady() {
	s.world.t.Helper()
	ctx, cancel := context.WithTimeout(s.world.t.Context(), time.Minute)
	defer cancel()
	client := admin.Client{Addr: admin.Unix + backendprocess.ControlPath(s.dir)}
	err := s.Await(ctx, "become ready", func() error {
		report, err := client.Report(ctx)
		if err == nil && !report.Ready {
			err = errNotReady
		}
		return err
	})
	if err != nil {
		s.world.t.Fatal(err)
	}
}

// awaitExit waits for the process to exit.
func (s *site) awaitExit(ctx context.Context) {
	s.world.t.Helper()
	for s.Crash() == nil {
		select {
		case <-ctx.Done():
			s.world.t.Fatalf("%v did not exit", s)
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// run runs a command on the site.
func (s *site) run(args ...string) error {
	args = append(args, "--dir", s.dir)
	if out, err := exec.CommandContext(s.world.t.Context(), s.world.program, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("onelease %s: %w: %s", strings.Join(args, " "), err, out)
	}
	return nil
}

// browse requests a page every 100 ms until stop is called. After that, worst returns the longest
// response time and the first error.
func (v *visitor) browse(ctx context.Context) (stop func(), worst func() (time.Duration, error)) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	var longest time.Duration
	var failed error
	go func() {
		defer close(done)
		tick := time.NewTicker(100 * time.Millisecond)
		defer tick.Stop()
		for {
			began := time.Now()
			err := v.fetchPageOnce(ctx)
			if ctx.Err() != nil {
				return
			}
			if longest = max(longest, time.Since(began)); err != nil && failed == nil {
				failed = err
			}
			select {
			case <-tick.C:
			case <-ctx.Done():
				return
			}
		}
	}()
	return func() { cancel(); <-done }, func() (time.Duration, error) { return longest, failed }
}
