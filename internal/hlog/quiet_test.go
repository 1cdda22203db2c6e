package hlog

import (
	"bytes"
	"io"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestNewQuiet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		log := NewQuiet(slog.New(slog.NewTextHandler(&out, nil)), io.EOF)
		for range 150 {
			log.Error("heartbeat failed", "error", io.ErrClosedPipe)
			log.Error("entry missing", "error", io.EOF)
			log.Warn("state changed")
			time.Sleep(time.Second)
		}
		for message, want := range map[string]int{"heartbeat failed": 3, "entry missing": 0, "state changed": 0} {
			if got := strings.Count(out.String(), message); got != want {
				t.Errorf("%q was logged %d times in 150 s, want %d", message, got, want)
			}
		}
	})
}
