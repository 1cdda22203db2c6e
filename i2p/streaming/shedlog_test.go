package streaming

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/test/testkit/logtest"
)

func TestRefusalsAreLogged(t *testing.T) {
	runJamTown(t, Limits{}, func(t *testing.T, tn *town, _ *fillingEnd) {
		logs := new(logtest.Buffer)
		tn.site.cfg.Logger = slog.New(slog.NewTextHandler(logs, &slog.HandlerOptions{Level: slog.LevelWarn}))
		wantWarnings := func(when string, want ...string) {
			t.Helper()
			synctest.Wait()
			got := strings.FieldsFunc(logs.String(), func(r rune) bool { return r == '\n' })
			if len(got) != len(want) {
				t.Fatalf("warnings %s = %q, want %d", when, got, len(want))
			}
			for i := range want {
				if !strings.Contains(got[i], want[i]+` reason="the owner's uplink seemed full"`) {
					t.Errorf("warning %s = %q, want %s and the full line", when, got[i], want[i])
				}
			}
		}
		refuse := func(visits int) {
			t.Helper()
			tn.wire.set(func() { tn.wire.lineFull = true })
			for range visits {
				tn.site.crowd.assume(true, 0, 0)
				if err := tn.fetch(tn.newVisitor(), 100, pagePatience); !errors.Is(err, ErrRefused) {
					t.Fatalf("a new visit returned %v, want %v", err, ErrRefused)
				}
			}
		}

		tn.regulars(5)
		time.Sleep(2 * shedLogInterval)
		wantWarnings("without refusals")

		refuse(8)
		time.Sleep(shedLogInterval - time.Minute)
		wantWarnings("within the interval", "streams=1")
		time.Sleep(time.Minute)
		wantWarnings("after the interval", "streams=1", "streams=7")
		time.Sleep(time.Hour)
		wantWarnings("after a calm hour", "streams=1", "streams=7")

		refuse(2)
		tn.site.Close()
		time.Sleep(time.Hour)
		wantWarnings("after another refusal and Close", "streams=1", "streams=7", "streams=1")
	})
}

func TestShedLogNamesEachReason(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		logs := new(logtest.Buffer)
		log := slog.New(slog.NewTextHandler(logs, nil))
		var l shedLog
		defer l.close()

		l.add(log, false)
		synctest.Wait()
		l.add(log, false)
		l.add(log, true)
		time.Sleep(shedLogInterval + time.Second)
		for _, want := range []string{
			`streams=1 reason="their pages would have waited too long"`,
			`streams=2 reason="the owner's uplink seemed full, or their pages would have waited too long"`,
		} {
			if !strings.Contains(logs.String(), want) {
				t.Errorf("log = %q, want it to contain %s", logs.String(), want)
			}
		}
	})
}
