package plugindata

import (
	"errors"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/internal/testkit"
)

func wantUncleanStop(t *testing.T, d Dir, step, want string) {
	t.Helper()
	if got := d.UncleanStop(); !strings.HasSuffix(got, want) || (want == "" && got != "") {
		t.Errorf("%s: UncleanStop = %q, want %q", step, got, want)
	}
}

// afterRestart returns a Dir with the record of d, of which this process knows nothing.
func afterRestart(t *testing.T, d Dir) Dir {
	next := Dir(t.TempDir())
	testkit.WriteFile(t, next.StopRecord(), testkit.Must(os.ReadFile(d.StopRecord())), 0o600)
	return next
}

func TestUncleanStopLastsUntilTheNextCleanOne(t *testing.T) {
	d := Dir(t.TempDir())
	d.ReserveStopRecord()
	reserved := testkit.Must(os.Stat(d.StopRecord()))
	wantUncleanStop(t, d, "at first", "")

	overlapping := d.BeginStop(time.Hour, "")
	testkit.Check(t, d.BeginStop(time.Hour, "").End(errors.Join(errors.New("disk full"), errors.New("handler abandoned"))))
	testkit.Check(t, overlapping.End(nil))
	d.ReserveStopRecord()
	wantUncleanStop(t, afterRestart(t, d), "after a failure", "disk full; handler abandoned")
	if now := testkit.Must(os.Stat(d.StopRecord())); !os.SameFile(now, reserved) || now.Size() != reserved.Size() {
		t.Error("the record has needed new space, which a full disk lacks")
	}

	testkit.Check(t, d.BeginStop(time.Hour, "").End(nil))
	wantUncleanStop(t, d, "after a clean stop", "")
}

func TestSlowStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := Dir(t.TempDir())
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
	d := Dir(testkit.TempFile(t, "no-directory", "", 0o600))
	wantUncleanStop(t, d, "at first", "")
	if err := d.BeginStop(time.Hour, "").End(errors.New("read-only disk")); err == nil {
		t.Error("End = nil, want the error of the write")
	}
	wantUncleanStop(t, d, "in the same process", "read-only disk")
}
