package plugin

import (
	"bufio"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestBackoff(t *testing.T) {
	b := defaultTiming.backoff
	var waits []time.Duration
	for range 12 {
		waits = append(waits, b.next(time.Second))
	}
	if waits[0] != 0 {
		t.Errorf("first restart delay = %v, want 0", waits[0])
	}
	for i, ceiling := 1, b.first; i < len(waits); i, ceiling = i+1, min(2*ceiling, b.limit) {
		if waits[i] > ceiling || waits[i] < ceiling*3/4 {
			t.Errorf("restart %d: delay = %v, want 75 to 100 percent of %v", i+1, waits[i], ceiling)
		}
	}
	if wait := b.next(b.stable); wait != 0 {
		t.Errorf("delay after a stable run = %v, want 0", wait)
	}
}

func TestLogLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l logLimit
		passed, reported := 0, uint64(0)
		for range 10 { // ten seconds of 10,000 lines each
			for range 1000 {
				for range 10 {
					ok, report := l.allow(time.Now())
					if ok {
						passed++
					}
					reported += report
				}
				time.Sleep(time.Millisecond)
			}
		}
		if passed < logBurst+9*logRate || passed > logBurst+10*logRate {
			t.Errorf("%d lines passed, want the burst plus 9 to 10 seconds' worth", passed)
		}
		if all := reported + l.takeUnreported(); all != uint64(100_000-passed) || l.totalSuppressed() != all || reported == 0 {
			t.Errorf("%d lines suppressed, but %d reported early and %d in total; want all reported, some early", 100_000-passed, reported, all)
		}
		time.Sleep(time.Minute)
		if ok, _ := l.allow(time.Now()); !ok {
			t.Error("line after a quiet minute was suppressed, want it allowed")
		}
	})
}

func TestParseLine(t *testing.T) {
	for line, want := range map[string]string{
		`{"@level":"error","@message":"bad","@timestamp":"x","b":1,"a":"two","@module":"m"}`: `ERROR bad a=two b=1 module=m`,
		`{"@level":"trace","@message":"x","list":[1,{"c":2}]}`:                               `DEBUG x list=[1,{"c":2}]`,
		`{"@message":"no level"}`: `INFO {"@message":"no level"}`,
		`{"@level":"info"`:        `INFO {"@level":"info"`,
		`{"service":"another"}`:   `INFO {"service":"another"}`,
		`plain`:                   `INFO plain`,
		`[WARN] careful`:          `WARN [WARN] careful`,
		`panic: nil map`:          `ERROR panic: nil map`,
		"broken \xff utf":         `INFO broken ? utf`,
		`{"@level":"info","@message":"x","service":"another"}`: `INFO x`,
	} {
		l := parseLine([]byte(line), 0)
		got := l.level.String() + " " + l.text
		for _, a := range l.attrs {
			got += " " + a.String()
		}
		if got != want {
			t.Errorf("parseLine(%s) = %q, want %q", line, got, want)
		}
	}
}

func FuzzParseLine(f *testing.F) {
	f.Add([]byte(`{"@level":"error","@message":"bad","a":[1]}`), 0)
	f.Add([]byte("plain"), 7)
	f.Fuzz(func(t *testing.T, line []byte, cut int) {
		if l := parseLine(line, max(cut, 0)); len(l.attrs) > maxAttrs {
			t.Errorf("%d attributes, want at most %d", len(l.attrs), maxAttrs)
		}
	})
}

func TestReadLine(t *testing.T) {
	long := strings.Repeat("x", 200_000)
	in := bufio.NewReaderSize(strings.NewReader("one\r\n\n"+long+"\n"+long[:maxLine+1]+"\nlast"), 64<<10)
	for _, want := range []struct{ length, cut int }{{3, 0}, {0, 0}, {maxLine, len(long) - maxLine + 1}, {maxLine, 1}, {4, 0}} {
		line, cut, err := readLine(in)
		if len(line) != want.length || cut != want.cut {
			t.Errorf("readLine = %d bytes, %d cut, %v; want %+v", len(line), cut, err, want)
		}
	}
}

func TestTail(t *testing.T) {
	l := &logs{log: slog.New(slog.DiscardHandler), limit: new(logLimit)}
	l.logLine([]byte("panic: lost"), 0)
	for i := range 20 {
		l.logLine(fmt.Append(nil, "goroutine ", i), 0)
	}
	last := l.last()
	if len(last) != tailLines+1 || last[0] != "panic: lost" || last[tailLines] != "goroutine 19" {
		t.Errorf("last() = %q, want the panic line followed by the tail", last)
	}
}
