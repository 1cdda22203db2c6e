//go:build linux

package wan

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"
)

// samplesFile has a failoverSample on each line. It is all that the tables and the plot need.
const samplesFile = "samples.jsonl"

// A failoverSample has one of its fields set.
type failoverSample struct {
	Request *requestSample `json:"request,omitempty"`
	Event   *eventSample   `json:"event,omitempty"`
}

// A requestSample is a page with all its reloads, a feed or a file.
type requestSample struct {
	Event       string    `json:"event"`
	Site        string    `json:"site"`
	SiteAddress string    `json:"site_address"`
	Classic     bool      `json:"classic"`
	Visitor     string    `json:"visitor"`
	Address     string    `json:"address"` // the visitor's; empty if no response has named it
	Router      string    `json:"router"`  // i2pdRouter or javaRouter
	Role        role      `json:"role"`
	Start       time.Time `json:"start"`
	End         time.Time `json:"end"`
	OK          bool      `json:"ok"`
	Machine     string    `json:"machine"`            // that answered the last attempt, if any did; the first one of a file
	Failures    []string  `json:"failures,omitempty"` // a line for each failed attempt
	LastPage    time.Time `json:"last_page,omitzero"` // when the visitor's previous page arrived
	LastMachine string    `json:"last_machine,omitempty"`

	// These are set only for a file.
	Wrong bool    `json:"wrong,omitempty"` // the visitor has received other bytes than the file's
	Pause float64 `json:"pause,omitempty"` // the longest since the event's start, in seconds
}

// wait returns the seconds until the page had arrived, or never.
func (r requestSample) wait() float64 {
	if !r.OK {
		return never
	}
	return r.End.Sub(r.Start).Seconds()
}

// An eventSample is written after all requests of its event.
type eventSample struct {
	Name string `json:"name"`
	eventKind
	Victim string    `json:"victim"` // empty if there is none
	Leader string    `json:"leader"`
	Owners []string  `json:"owners"` // by site
	Start  time.Time `json:"start"`  // of the power cut, the stop, the isolation or the partition
	Off    time.Time `json:"off"`    // when the victim was off
	Late   float64   `json:"late"`   // the fraction of packets, from Start to the window's end
	Load   float64   `json:"load"`   // the median load average in that time
	// Notified is how many idle visitors the surviving machines have sent the new LeaseSet, until the window's end.
	Notified int `json:"notified"`
}

func (e eventSample) stopSeconds() float64 { return e.Off.Sub(e.Start).Seconds() }

// repair returns when the links of a partition came back.
func (e eventSample) repair() time.Time { return e.Off.Add(partitionTime) }

func (e eventSample) title() string {
	if e.Action == noAction || e.Action == partition {
		return string(e.Action)
	}
	return fmt.Sprintf("%s of %s", e.Action, e.Victim)
}

// A sampleWriter writes each sample immediately, so that an interrupted run keeps them. It is safe for concurrent use.
type sampleWriter struct {
	mu sync.Mutex
	to io.Writer
}

func (w *sampleWriter) write(s failoverSample) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return json.NewEncoder(w.to).Encode(s)
}

// failoverResults are the samples of a run.
type failoverResults struct {
	events []eventResult // the finished ones, by name
	// unfinished names the other events. They do not count, because their slowest requests are missing.
	unfinished []string
	addresses  map[string]string // by visitor
}

type eventResult struct {
	eventSample
	requests []requestSample
}

func readFailoverResults(path string) (*failoverResults, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	results := &failoverResults{addresses: map[string]string{}}
	pending := map[string][]requestSample{}
	for line := range bytes.Lines(text) {
		if !bytes.HasSuffix(line, []byte("\n")) {
			break // the run was interrupted, or is still writing
		}
		var s failoverSample
		if err := json.Unmarshal(line, &s); err != nil {
			return nil, fmt.Errorf("parse %s: %w", path, err)
		}
		if r := s.Request; r != nil {
			pending[r.Event] = append(pending[r.Event], *r)
			if r.Address != "" {
				results.addresses[r.Visitor] = r.Address
			}
		}
		if e := s.Event; e != nil {
			results.events = append(results.events, eventResult{*e, pending[e.Name]})
			delete(pending, e.Name)
		}
	}
	slices.SortFunc(results.events, func(a, b eventResult) int { return strings.Compare(a.Name, b.Name) })
	results.unfinished = slices.Sorted(maps.Keys(pending))
	return results, nil
}

// eventsOf returns the finished events of a kind.
func (r *failoverResults) eventsOf(kind eventKind) []eventResult {
	return slices.DeleteFunc(slices.Clone(r.events), func(e eventResult) bool { return e.eventKind != kind })
}

// eventsWith returns the finished events that have an action.
func (r *failoverResults) eventsWith(a action) []eventResult {
	return slices.DeleteFunc(slices.Clone(r.events), func(e eventResult) bool { return e.Action != a })
}
