package sdnotify

import (
	"bytes"
	"io"
)

// priorities are the prefixes of sd-daemon(3) for the levels of package slog. Other lines are informational.
var priorities = map[string]string{"level=ERROR": "<3>", "level=WARN": "<4>", "level=DEBUG": "<7>"}

// LogWriter returns a writer for a slog.TextHandler. If w is connected to the journal, it gives each line
// its priority, for "journalctl -p".
func LogWriter(w io.Writer) io.Writer {
	if !IsJournal(w) {
		return w
	}
	return journalWriter{w}
}

type journalWriter struct{ w io.Writer }

func (j journalWriter) Write(line []byte) (int, error) {
	_, afterTime, _ := bytes.Cut(line, []byte(" "))
	level, _, _ := bytes.Cut(afterTime, []byte(" "))
	if _, err := j.w.Write(append([]byte(priorities[string(level)]), line...)); err != nil {
		return 0, err
	}
	return len(line), nil
}
