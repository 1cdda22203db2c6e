package plugindata

import (
	"errors"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/test/testkit"
)

func wantUncleanStop(t *testing.T, d *Store, step, want string) {
	t.Helper()
	if got := d.UncleanStop(); !strings.HasSuffix(got, want) || (want == "" && got != "") {
		t.Errorf("%s: UncleanStop = %q, want %q", step, got, want)
	}
}

// afterRestart returns a Store with the record of d, of which this process knows nothing.
func afterRestart(t *testing.T, d *Store) *Store {
	next := Open(t.TempDir())
	testkit.WriteFile(t, next.StopRecord(), testkit.Must(os.ReadFile(d.StopRecord())), 0o600)
	return next
}

// stopSlowly returns a stop that has written its provisional record. It needs virtual time.
func stopSlowly(d *Store) *Stop {
	stop := d.BeginStop(time.Second, "waiting")
	time.Sleep(2 * time.Second)
	return stop
}

func TestUncleanStopWarnsForThreeDays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := Open(t.TempDir())
		d.ReserveStopRecord()
		reserved := testkit.Must(os.Stat(d.StopRecord()))
		wantUncleanStop(t, d, "at first", "")

		const reason = "disk full; handler abandoned"
		overlapping := stopSlowly(d)
		testkit.Check(t, d.BeginStop(time.Hour, "").End(errors.Join(errors.New("disk full"), errors.New("handler abandoned"))))
		expiry := time.Now().Add(72 * time.Hour)
		testkit.Check(t, overlapping.End(nil))
		d.ReserveStopRecord()
		wantUncleanStop(t, afterRestart(t, d), "after a failure", reason)

		time.Sleep(time.Until(expiry) - time.Minute)
		testkit.Check(t, d.BeginStop(time.Hour, "").End(nil))
		slow := stopSlowly(d)
		wantUncleanStop(t, d, "during a slow stop", reason)
		testkit.Check(t, slow.End(nil))
		wantUncleanStop(t, afterRestart(t, d), "after clean stops", reason)
		if now := testkit.Must(os.Stat(d.StopRecord())); !os.SameFile(now, reserved) || now.Size() != reserved.Size() {
			t.Error("the record has needed new space, which a full disk lacks")
		}

		time.Sleep(time.Minute)
		wantUncleanStop(t, d, "after three days", "")
	})
}

func TestInterruptedStopGetsThreeDaysOfItsOwn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := Open(t.TempDir())
		testkit.Check(t, d.BeginStop(time.Hour, "").End(errors.New("disk full")))
		time.Sleep(71 * time.Hour)

		first, second := stopSlowly(d), stopSlowly(d)
		testkit.Check(t, second.End(nil))
		killed := afterRestart(t, d)
		testkit.Check(t, first.End(nil))
		wantUncleanStop(t, afterRestart(t, d), "after both stops", "disk full")

		time.Sleep(71 * time.Hour)
		wantUncleanStop(t, killed, "after a kill", "Onelease exited before the service had stopped")
	})
}

func TestRemovalEndsTheWarningDuringAStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := Open(t.TempDir())
		testkit.Check(t, d.BeginStop(time.Hour, "").End(errors.New("disk full")))
		stop := stopSlowly(d)
		testkit.Check(t, os.Remove(d.StopRecord()))
		testkit.Check(t, stop.End(nil))
		wantUncleanStop(t, d, "after the stop", "")
	})
}

// TestInterruptedStop also covers a process that notices the death of the killed plugin before it exits.
func TestInterruptedStop(t *testing.T) {
	for hasData, want := range map[bool]string{false: "", true: "Onelease exited before the service had stopped"} {
		d := Open(t.TempDir())
		d.ReserveStopRecord()
		stop := d.BeginPluginStop(time.Hour, "", func() bool { return hasData })
		d.InterruptStops()
		wantUncleanStop(t, afterRestart(t, d), "after the interruption", want)

		testkit.Check(t, stop.End(errors.New("signal: killed")))
		wantUncleanStop(t, afterRestart(t, d), "after the plugin's death", want)
	}
}

func TestRecordWithoutATimeExpiresWithItsFile(t *testing.T) {
	for content, want := range map[string]string{"": "so see the log", "damaged": "damaged"} {
		d := Open(t.TempDir())
		testkit.WriteFile(t, d.StopRecord(), content, 0o600)
		wantUncleanStop(t, d, "at first", want)

		testkit.Check(t, os.Chtimes(d.StopRecord(), time.Time{}, time.Now().Add(-73*time.Hour)))
		wantUncleanStop(t, d, "after three days", "")
	}
}

func TestSlowStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := Open(t.TempDir())
		stop := d.BeginStop(time.Second, "waiting")
		early := d.SlowStop()
		time.Sleep(2 * time.Second)
		if late := d.SlowStop(); early != "" || late != "waiting" {
			t.Errorf("SlowStop = %q and then %q, want the notice only after the delay", early, late)
		}
		wantUncleanStop(t, d, "during the stop", "")
		wantUncleanStop(t, afterRestart(t, d), "after a kill", "Onelease exited before the service had stopped")

		testkit.Check(t, stop.End(nil))
		wantUncleanStop(t, afterRestart(t, d), "after the stop", "")
	})
}

func TestUncleanStopThatCannotBeStored(t *testing.T) {
	d := Open(testkit.TempFile(t, "no-directory", "", 0o600))
	wantUncleanStop(t, d, "at first", "")
	if err := d.BeginStop(time.Hour, "").End(errors.New("read-only disk")); err == nil {
		t.Error("End = nil, want the error of the write")
	}
	testkit.Check(t, d.BeginStop(time.Hour, "").End(nil))
	wantUncleanStop(t, d, "in the same process", "read-only disk")
}

func TestRemovalEndsAWarningThatCannotBeStored(t *testing.T) {
	d := Open(t.TempDir())
	testkit.Check(t, os.Mkdir(d.StopRecord(), 0o700))
	if err := d.BeginStop(time.Hour, "").End(errors.New("disk full")); err == nil {
		t.Error("End = nil, want the error of the write")
	}
	wantUncleanStop(t, d, "at first", "disk full")

	testkit.Check(t, os.Remove(d.StopRecord()))
	d.ReserveStopRecord()
	wantUncleanStop(t, d, "after the removal", "")
}
