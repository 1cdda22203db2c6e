package disk

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// stall makes the writes within dir wait until end is called.
func stall(dir string) (end func()) {
	ended := make(chan struct{})
	remove := Inject(dir, func() error {
		<-ended
		return nil
	})
	return func() {
		remove()
		close(ended)
	}
}

func TestOnlyALongWriteHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		end := stall(dir)
		go Write(filepath.Join(dir, "raft", "raft.db"), func() error { return nil })
		time.Sleep(HangTimeout - time.Millisecond)
		if err := Hung(dir); err != nil {
			t.Errorf("Hung before the timeout = %v, want nil", err)
		}

		time.Sleep(time.Second)
		if err := Hung(dir); !errors.Is(err, ErrHung) || !strings.Contains(err.Error(), dir) {
			t.Errorf("Hung = %v, want ErrHung naming the directory", err)
		}
		for _, other := range []string{"", dir + "2", filepath.Join(dir, "sites")} {
			if err := Hung(other); err != nil {
				t.Errorf("Hung(%q) = %v, want nil", other, err)
			}
		}

		end()
		synctest.Wait()
		if waited := Waited(dir); waited != 0 {
			t.Errorf("Waited after the write = %v, want 0", waited)
		}
	})
}

// TestPauseIsNoHang lets a write's timer fire an hour late, as in a machine that was suspended.
func TestPauseIsNoHang(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		w := begin(dir)
		defer w.end()
		mu.Lock()
		w.timer.Reset(time.Hour)
		mu.Unlock()
		time.Sleep(time.Hour + time.Millisecond)
		if waited := Waited(dir); waited != tick {
			t.Errorf("Waited = %v, want %v", waited, tick)
		}
	})
}

func TestAbandonIfHung(t *testing.T) {
	for name, c := range map[string]struct {
		stall time.Duration
		want  error
	}{"healthy": {0, nil}, "slow": {25 * time.Second, nil}, "hung": {time.Hour, ErrHung}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := t.TempDir()
				time.AfterFunc(c.stall, stall(dir))
				ctx, cancel := context.WithCancel(t.Context())
				cancel()
				start := time.Now()
				err := AbandonIfHung(ctx, dir, func() error {
					time.Sleep(50 * time.Second) // a drain
					return nil
				})
				if !errors.Is(err, c.want) {
					t.Errorf("AbandonIfHung = %v, want %v", err, c.want)
				}
				if took := time.Since(start); err != nil && took > 40*time.Second {
					t.Errorf("abandoned after %v, want at most 40 s", took)
				}
				time.Sleep(time.Hour)
			})
		})
	}
}

func TestLogGoesOnWhileItsOutputHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		log := &Log{Out: &out}
		fmt.Fprintln(log, "first")
		if out.String() != "first\n" {
			t.Fatalf("output after a write = %q, want the line", &out)
		}

		end, start := stall(LogPath), time.Now()
		for i := range maxQueued + 7 {
			fmt.Fprintln(log, i)
		}
		if took := time.Since(start); took != logTimeout {
			t.Errorf("the writes took %v, want %v in all", took, logTimeout)
		}
		if log.Flush(time.Minute) || Hung(LogPath) == nil {
			t.Error("the log is flushed or does not hang, want it to hang")
		}

		end()
		if !log.Flush(time.Second) {
			t.Fatal("Flush after the stall = false, want true")
		}
		text := out.String()
		if strings.Count(text, "\n") != maxQueued+2 || !strings.Contains(text, "count=7\n") || !strings.HasSuffix(text, fmt.Sprintln(maxQueued-1)) {
			t.Errorf("output begins with %.200q, want all queued lines in order, and 7 counted as dropped", text)
		}
	})
}
