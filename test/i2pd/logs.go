package i2pd

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
)

// Limits on how much of a log is read, and on how much a failed test prints for each router.
const (
	logTail  = 64 << 10 // bytes
	dumpTail = 15       // lines
	dumpLine = 200      // bytes
)

// Log returns up to max lines from the end of the router's log. The log contains warnings and
// errors, unless Config.Args sets another --loglevel.
func (r *Router) Log(max int) ([]string, error) {
	lines, err := Tail(r.logPath(), max)
	if err != nil {
		return nil, fmt.Errorf("log of %s: %w", r, err)
	}
	return lines, nil
}

// Mentions returns all lines of the router's log that contain text.
func (r *Router) Mentions(text string) ([]string, error) {
	log, err := os.ReadFile(r.logPath())
	if err != nil {
		return nil, fmt.Errorf("log of %s: %w", r, err)
	}
	var found []string
	for line := range strings.Lines(string(log)) {
		if strings.Contains(line, text) {
			found = append(found, strings.TrimSuffix(line, "\n"))
		}
	}
	return found, nil
}

// StrayPackets returns the log lines about SSU2 packets between two of the network's routers that belong to no session.
// On a busy machine, i2pd 2.45 sometimes sends on a session that its peer has given up, and loses those messages.
func (n *Network) StrayPackets() (found []string, err error) {
	for _, r := range n.routers {
		lines, err := r.Mentions("SSU2: Unexpected message type")
		if err != nil {
			return nil, err
		}
		for _, line := range lines {
			isSender := func(peer *Router) bool { return strings.Contains(line, " from "+peer.addr.String()+" ") }
			if slices.ContainsFunc(n.routers, isSender) {
				found = append(found, line)
			}
		}
	}
	return found, nil
}

// LastWords returns up to max of the last lines that the process wrote to stdout and stderr, such
// as a crash report. It returns nil if the process never ran.
func (p *Process) LastWords(max int) []string {
	lines, _ := Tail(p.out, max) // the file is missing if the process never ran
	return lines
}

// Tail returns up to max lines from the end of a file. It reads only the last logTail bytes.
func Tail(path string, max int) ([]string, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	start := info.Size() - min(info.Size(), logTail)
	text, err := io.ReadAll(io.NewSectionReader(f, start, logTail))
	if err != nil {
		return nil, err
	}
	lines := strings.Split(strings.TrimRight(string(text), "\n"), "\n")
	return lines[len(lines)-min(max, len(lines)):], nil
}

// dumpLogs logs the last warnings of every router, and its output on stderr, which includes any
// crash report.
func (n *Network) dumpLogs(tb testing.TB) {
	for _, r := range n.routers {
		lines, err := r.Log(logTail)
		if err != nil {
			tb.Log(err)
		}
		output := r.LastWords(dumpTail)
		text := strings.Join(append(lastWarnings(lines, dumpTail), output...), "\n")
		tb.Logf("%s (%s, pid %d), last warnings:\n%s", r, r.addr, r.Pid(), text)
	}
}

// lastWarnings returns up to max of the last lines at level warn or above, each truncated to
// dumpLine bytes.
func lastWarnings(lines []string, max int) []string {
	var found []string
	for _, line := range lines {
		if strings.Contains(line, "/warn - ") || strings.Contains(line, "/error - ") || strings.Contains(line, "/critical - ") {
			found = append(found, line[:min(dumpLine, len(line))])
		}
	}
	return found[len(found)-min(max, len(found)):]
}
