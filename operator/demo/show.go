package demo

import (
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"golang.org/x/term"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/internal/plaintext"
)

// tableInterval is how often the table is redrawn.
const tableInterval = 200 * time.Millisecond

// plainInterval is how often a line is printed if there is no terminal.
const plainInterval = 5 * time.Second

// A display shows the demo's progress: as a table that is redrawn in place on a terminal, and
// otherwise as plain lines. Messages stay on the screen.
type display struct {
	w          io.Writer
	live       bool       // w is a terminal
	width      func() int // of the terminal, in columns
	drawnLines int        // lines of the table on the screen
	lastUpdate time.Time
	lastLine   string
}

func newDisplay(cfg Config) display {
	f, ok := cfg.Progress.(*os.File)
	s := display{w: cfg.Progress, live: ok && !cfg.JSON && term.IsTerminal(int(f.Fd()))}
	s.width = func() int {
		width, _, err := term.GetSize(int(f.Fd()))
		if err != nil || width < 1 { // as in some containers
			return 80
		}
		return width
	}
	return s
}

// print prints a line that stays on the screen.
func (s *display) print(line string) {
	s.clear()
	fmt.Fprintln(s.w, plaintext.Escape(line))
}

// clear erases the table.
func (s *display) clear() {
	if s.drawnLines > 0 {
		fmt.Fprintf(s.w, "\x1b[%dA\x1b[J", s.drawnLines)
		s.drawnLines = 0
	}
}

// end leaves the last table on the screen.
func (s *display) end() { s.drawnLines = 0 }

// progress shows the routers' progress in building tunnels, if it has changed.
func (s *display) progress(status *controlpb.Status) {
	tunnels, routers := 0, 0
	for _, f := range status.GetFrontends() {
		if f.GetMember() && len(f.GetLeases()) > 0 {
			tunnels += len(f.GetLeases())
			routers++
		}
	}
	line := fmt.Sprintf("  %d tunnels of %d routers", tunnels, routers)
	if status.GetMerged() != nil {
		line = fmt.Sprintf("  LeaseSet signed with %d leases; waiting for the netDB", status.GetMerged().GetLeases())
	}
	switch {
	case line == s.lastLine:
	case s.live:
		s.draw([]string{line})
	default:
		s.print(line)
	}
	s.lastLine = line
}

// table shows the state of r, if an update is due.
func (s *display) table(r *run) {
	interval := plainInterval
	if s.live {
		interval = tableInterval
	}
	now := time.Now()
	if now.Sub(s.lastUpdate) < interval {
		return
	}
	s.lastUpdate = now
	if s.live {
		s.draw(r.lines(now))
	} else {
		fmt.Fprintf(s.w, "%s; %s\n", r.line(now), r.served(now))
	}
}

// draw replaces the table. It truncates lines that the terminal would wrap, because clear moves up
// one row per line.
func (s *display) draw(lines []string) {
	s.clear()
	width := s.width()
	for i, line := range lines {
		lines[i] = line[:min(len(line), width)]
	}
	fmt.Fprintln(s.w, strings.Join(lines, "\n"))
	s.drawnLines = len(lines)
}

// line returns the state of r in one line.
func (r *run) line(now time.Time) string {
	return fmt.Sprintf("%5.1f s  %s; %s", now.Sub(r.start).Seconds(), r.netDB(), r.requestsLine(now))
}

func (r *run) requestsLine(now time.Time) string {
	q := r.world.tally.Requests(now, responseTimeout)
	line := fmt.Sprintf("requests: %d sent, %d answered, %d lost, %d cut", q.Sent, q.Answered, q.Lost, q.Cut)
	if r.world.probes != nil {
		line += fmt.Sprintf(", %d awaited", q.Sent-q.Answered-q.Lost-q.Cut)
	}
	return line
}

// netDB describes the LeaseSet that a floodfill returns.
func (r *run) netDB() string {
	ls, _ := r.world.published()
	if ls == nil {
		return "netDB: nothing"
	}
	age := max(0, time.Since(ls.Published)) // per-router LeaseSets also advance `published`, so it can be in the future
	return fmt.Sprintf("netDB: %d leases, %.0f s old", len(ls.Leases), age.Seconds())
}

// lines returns the table: a line for each router, then the totals.
func (r *run) lines(now time.Time) []string {
	status := r.world.balancers()
	traffic := map[string]string{}
	for name, f := range r.world.frontends() {
		traffic[name] = fmt.Sprintf("%8d in %8d out %5d visitors", f.In, f.Out, f.Remotes)
	}
	lines := []string{fmt.Sprintf("  %-12s %-10s %-7s %s", "router", "role", "leases", "packets")}
	for _, f := range status.GetFrontends() {
		lines = append(lines, fmt.Sprintf("  %-12s %-10s %-7s %s",
			f.GetName(), role(f), leases(f), traffic[f.GetName()]))
	}
	return append(lines,
		fmt.Sprintf("%5.1f s  %s", now.Sub(r.start).Seconds(), r.netDB()),
		"         "+r.requestsLine(now), "         "+r.served(now))
}

// served describes the streams or the plugin in a few words.
func (r *run) served(now time.Time) string {
	if r.world.probes == nil {
		return r.world.streamsLine(now)
	}
	var words []string
	for _, s := range r.world.plugins {
		state := "plugin: none is ready"
		if pid, stats := runningPID(s), s.Stats(); pid != 0 {
			state = fmt.Sprintf("plugin: process %d, %d streams open of %d", pid, stats.StreamsOpen, stats.Streams)
		}
		words = append(words, state)
	}
	return strings.Join(words, "; ")
}

func role(f *controlpb.FrontendStatus) string {
	switch {
	case f.GetMember() && f.GetPublisher():
		return "both"
	case f.GetPublisher():
		return "publisher"
	}
	return "member"
}

func leases(f *controlpb.FrontendStatus) string {
	if !f.GetUp() {
		return "lost"
	}
	return fmt.Sprint(len(f.GetLeases()))
}
