package admin

import (
	"encoding/json"
	"math"
	"net/http"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/i2p/streaming/roundtrips"
	"github.com/onelease/onelease/internal/release"
	"github.com/onelease/onelease/monitor/crashlog"
)

// A BugReport describes a node without identifying it. It is built from the tables of checks and metrics, and never
// by removing things from a status: no text of a check, and no name or label that the operator or a peer
// has chosen. Numbers are rounded, so that a visitor cannot recognize traffic that it has caused.
type BugReport struct {
	Version string `json:"version"`
	Go      string `json:"go"`
	System  string `json:"system"`
	// Others are the versions of the edges, and of the cluster's machines.
	Others  []string `json:"other_versions,omitempty"`
	Running bool     `json:"running"`
	Role    string   `json:"role,omitempty"`
	Ready   bool     `json:"ready"`
	// Checks count the checks of each kind.
	Checks map[string]CheckCount `json:"checks,omitempty"`
	// FailingServices has the kind of each service whose check fails; see Snapshot.NeedService.
	FailingServices []string `json:"failing_services,omitempty"`
	// Counters are sums over all sites and routers.
	Counters map[string]float64 `json:"counters,omitempty"`
	// RoundTrips describes the visitors of all sites, once there are enough.
	RoundTrips *roundtrips.Summary `json:"round_trip_seconds,omitempty"`
	// Undelivered is the highest UndeliveredMetric of any site, rounded to tenths.
	Undelivered float64 `json:"undelivered_share,omitempty"`
	// Events are the last changes of checks, oldest first.
	Events []Event `json:"events,omitempty"`
	// Failure is why a node that does not run has exited, if that is known.
	Failure *crashlog.Failure `json:"failure,omitempty"`
	// Crashes are the last crashes in the node's directory, oldest first.
	Crashes []Crash `json:"crashes,omitempty"`
}

// A Crash is a crash without its time.
type Crash struct {
	crashlog.Crash
	// Ago is its age, as an order of magnitude.
	Ago string `json:"ago"`
}

// A CheckCount counts the checks of one kind.
type CheckCount struct {
	Passed int `json:"passed"`
	Failed int `json:"failed"`
}

// An Event is a check that has begun or ceased to fail.
type Event struct {
	Check  string `json:"check"`
	Failed bool   `json:"failed"`
	// Service is the kind of the service that has begun to fail.
	Service string `json:"service,omitempty"`
	// After is the time since the previous event, as an order of magnitude. Exact intervals could be matched
	// with a site's outages.
	After string `json:"after"`
}

// maxEvents is the number of events that a Watcher keeps.
const maxEvents = 100

var (
	// reportedGauges are reported beside all counters of the table of metrics.
	reportedGauges = []string{
		"onelease_backend_sessions", "onelease_streams_open", "onelease_balancer_leaseset_leases", "onelease_cluster_voters",
		"onelease_cluster_failures_tolerated", "onelease_router_known", "onelease_router_floodfills", "onelease_router_tunnels",
	}
	// reportedLabels have values that the program chooses.
	reportedLabels = []string{"reason", "direction", "result"}
	// releaseNumber matches the start of a version, without its date and commit.
	releaseNumber = regexp.MustCompile(`^\d{1,2}(\.\d{1,3}){1,2}`)
)

// NewBugReport returns the report of a node that does not run.
func NewBugReport() BugReport {
	return BugReport{
		Version: release.Number,
		Go:      releaseNumber.FindString(strings.TrimPrefix(runtime.Version(), "go")),
		System:  runtime.GOOS + " " + runtime.GOARCH,
	}
}

// AddVersion adds the release number of another program.
func (r *BugReport) AddVersion(program, version string) {
	if number := releaseNumber.FindString(version); number != "" && !slices.Contains(r.Others, program+" "+number) {
		r.Others = append(r.Others, program+" "+number)
	}
}

// AddCrashes adds the crashes of the node's directory.
func (r *BugReport) AddCrashes(crashes []crashlog.Crash) {
	for _, c := range crashes {
		ago := magnitude(time.Since(c.At))
		c.At = time.Time{}
		r.Crashes = append(r.Crashes, Crash{c, ago})
	}
}

// ServeBugReport responds with the node's BugReport. complete, if not nil, may add to it.
func (o *Watcher) ServeBugReport(complete func(*BugReport)) http.HandlerFunc {
	return func(w http.ResponseWriter, request *http.Request) {
		r := NewBugReport()
		r.Running = true
		if s, err := o.snapshot(request.Context()); err == nil { // a stuck node still has its events
			r.addSnapshot(s)
		}
		o.mu.Lock()
		r.Events = slices.Clone(o.faults.events)
		o.mu.Unlock()
		if complete != nil {
			complete(&r)
		}

		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(r) // fails only if the client has gone
	}
}

func (r *BugReport) addSnapshot(s *Snapshot) {
	r.Role = s.Role
	r.Ready = s.Ready()
	r.Checks = map[string]CheckCount{}
	for _, c := range s.Checks {
		count := r.Checks[kindOf(c.Name)]
		if c.OK {
			count.Passed++
		} else {
			count.Failed++
		}
		r.Checks[kindOf(c.Name)] = count
		if !c.OK && c.service != "" {
			r.FailingServices = append(r.FailingServices, c.service)
		}
	}

	r.Counters = map[string]float64{}
	for _, group := range Groups {
		for _, m := range group.Metrics {
			if m.Counter || slices.Contains(reportedGauges, m.Name) {
				r.addMetric(m, s.samples)
			}
		}
	}
	for name, value := range r.Counters {
		r.Counters[name] = roundToOneDigit(value)
	}

	r.Undelivered = s.undeliveredShare()
	r.RoundTrips = s.RoundTrips.Summary()
	if r.RoundTrips != nil {
		r.RoundTrips.Visitors = roundToOneDigit(r.RoundTrips.Visitors)
	}
}

func (r *BugReport) addMetric(m Metric, samples []sample) {
	for _, s := range samples {
		if s.metric != m.Name || s.value == 0 {
			continue
		}
		name := strings.TrimPrefix(m.Name, "onelease_")
		added := len(s.labels) - len(m.Labels) // by Snapshot.Join
		for i, label := range m.Labels {
			if added >= 0 && slices.Contains(reportedLabels, label) {
				name += " " + s.labels[added+i]
			}
		}
		r.Counters[name] += s.value
	}
}

func roundToOneDigit(v float64) float64 {
	unit := math.Pow10(int(math.Log10(max(v, 1))))
	return math.Round(v/unit) * unit
}

func (l *faultTimes) addEvent(c Check, at time.Time) {
	event := Event{Check: kindOf(c.Name), Failed: !c.OK, Service: c.service, After: "the start"}
	if len(l.events) > 0 {
		event.After = magnitude(at.Sub(l.lastEvent))
	}
	l.events = append(l.events[max(0, len(l.events)-maxEvents+1):], event)
	l.lastEvent = at
}

func magnitude(d time.Duration) string {
	switch {
	case d < time.Second/2:
		return "no time"
	case d < time.Minute:
		return "seconds"
	case d < time.Hour:
		return "minutes"
	}
	return "hours or more"
}
