package demo

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/operator/demo/tally"
)

// Errors of a failed demo.
var (
	// ErrLost means that requests were lost that should have been answered.
	ErrLost = errors.New("requests were lost")
	// ErrBroken means that streams failed that could have continued, or that corrupt data was
	// received.
	ErrBroken = errors.New("streams broke")

	errNoSuccessor = errors.New("the killed plugin's successor does not serve")
)

// A Report is the result of a demo.
type Report struct {
	Destination string `json:"destination"` // b32
	// Policy and Seed are nil on Onelease routers, which have neither.
	Policy   *string        `json:"policy,omitempty"`
	Seed     *uint64        `json:"seed,omitempty"`
	LeaseSet LeaseSetReport `json:"leaseset"`
	Requests tally.Requests `json:"requests"`
	Streams  StreamsReport  `json:"streams"`
	Plugin   *PluginReport  `json:"plugin,omitempty"`
	Events   []EventReport  `json:"events"`

	requestFailure error // of the request for a page that failed last
}

// LeaseSetReport describes the published LeaseSet when the visitors started, and its later
// publications.
type LeaseSetReport struct {
	Leases    int    `json:"leases"`
	Routers   int    `json:"routers"`
	Publishes uint64 `json:"publishes"` // during the whole demo
	// InNetDB is set if a floodfill returned exactly the bytes that were signed last.
	InNetDB bool `json:"in_netdb"`
}

// PluginReport describes the plugin that served, and its responses.
type PluginReport struct {
	Name      string         `json:"name"` // as reported by the plugin, like Version
	Version   string         `json:"version"`
	Restarts  uint64         `json:"restarts"`
	Responses map[string]int `json:"responses"` // by HTTP status

	failure        error // set if the plugin has exited without being killed
	lacksSuccessor bool  // no process has served instead of a killed one
}

// EventReport describes one kill or drain. Times are in milliseconds, or null if the event did not
// occur.
type EventReport struct {
	Kind   string `json:"kind"`
	Target string `json:"target"`
	AtMS   int64  `json:"at_ms"` // since the visitors started
	// LeasesGoneMS is the time from the kill until no floodfill has the target's leases.
	LeasesGoneMS *int64 `json:"leases_gone_ms"`
	// RecoveredMS is the time from the kill until the last visitor sent a request that was
	// answered. For a leader it is the time until the next one signed its first LeaseSet, and for a
	// plugin the time until the first response began over a stream opened after the kill. For an
	// Onelease router it is the longest pause of the download after the kill.
	RecoveredMS *int64 `json:"recovered_ms"`
	// EmptiedMS is the time from a drain until the target had no visitors and was stopped.
	EmptiedMS *int64 `json:"emptied_ms,omitempty"`
}

func milliseconds(d time.Duration) *int64 {
	ms := d.Milliseconds()
	return &ms
}

// lossError returns ErrLost, with the last failure of a request to a plugin.
func (r *Report) lossError() error {
	if r.requestFailure == nil {
		return ErrLost
	}
	return fmt.Errorf("%w; the last failure: %v", ErrLost, r.requestFailure)
}

// verdict returns the demo's result as an error, or nil if it succeeded.
func (r *Report) verdict() error {
	lostRequests := r.Requests.Answered == 0 || r.Requests.Lost > 0
	if lostRequests && r.Plugin != nil && r.Plugin.failure != nil {
		return fmt.Errorf("%w: %w", ErrLost, r.Plugin.failure)
	}
	if r.Plugin != nil && r.Plugin.lacksSuccessor && r.Plugin.failure != nil {
		return fmt.Errorf("%w: %w", errNoSuccessor, r.Plugin.failure)
	}
	if r.Plugin != nil && r.Requests.Answered == 0 {
		return fmt.Errorf("the plugin served no visitor: the demo loads web pages from I2P port %d, see --plugin-port: %w", downloadPort, r.lossError())
	}
	if r.Requests.Lost > 0 {
		return fmt.Errorf("%d of %d: %w", r.Requests.Lost, r.Requests.Sent, r.lossError())
	}
	if s := r.Streams; s.Broken > 0 {
		return fmt.Errorf("%d of %d: %w", s.Broken, s.Opened, ErrBroken)
	}
	if !r.Streams.HashOK {
		return fmt.Errorf("received corrupt data: %w", ErrBroken)
	}
	if r.Plugin != nil && r.Plugin.lacksSuccessor {
		return fmt.Errorf("%w: it has accepted no stream", errNoSuccessor)
	}
	for _, e := range r.Events {
		if e.Kind == killLeader && e.RecoveredMS == nil {
			return fmt.Errorf("balancer %s was killed, and no other signed after it", e.Target)
		}
		if e.Kind == killPlugin && e.RecoveredMS == nil {
			return fmt.Errorf("the plugin (%s) was killed, and no new stream was answered after it", e.Target)
		}
	}
	if !r.LeaseSet.InNetDB {
		return errors.New("the netDB does not have the LeaseSet that was signed last")
	}
	return nil
}

// WriteJSON writes the report as one object.
func (r *Report) WriteJSON(w io.Writer) error {
	encoder := json.NewEncoder(w)
	encoder.SetIndent("", "  ")
	return encoder.Encode(r)
}

func (r *Report) writeText(w io.Writer) {
	fmt.Fprintf(w, "\n%s\n", r.Destination)
	fmt.Fprintf(w, "  LeaseSet   %d leases of %d routers, published %d times, in the netDB: %v\n",
		r.LeaseSet.Leases, r.LeaseSet.Routers, r.LeaseSet.Publishes, r.LeaseSet.InNetDB)
	q := r.Requests
	fmt.Fprintf(w, "  requests   %d sent, %d answered, %d lost, %d cut by a kill\n", q.Sent, q.Answered, q.Lost, q.Cut)
	if r.Plugin != nil {
		r.Plugin.writeText(w)
	} else {
		r.Streams.writeText(w)
	}
	for _, e := range r.Events {
		e.writeText(w)
	}
}

func (s StreamsReport) writeText(w io.Writer) {
	integrity := "all data intact"
	if !s.HashOK {
		integrity = "CORRUPT DATA"
	}
	lost := ""
	if s.BackendLost > 0 {
		lost = fmt.Sprintf(", %d lost with their backend", s.BackendLost)
	}
	fmt.Fprintf(w, "  streams    %d opened, %d outlived their router, %d broken, %d unreachable%s; %.1f MB, %s\n",
		s.Opened, s.Survived, s.Broken, s.Unreachable, lost, float64(s.Bytes)/1e6, integrity)
}

func (p PluginReport) writeText(w io.Writer) {
	var responses []string
	for _, code := range slices.Sorted(maps.Keys(p.Responses)) {
		responses = append(responses, fmt.Sprintf("%d with status %s", p.Responses[code], code))
	}
	fmt.Fprintf(w, "  plugin     %s %s, restarted %d times; responses: %s\n",
		p.Name, p.Version, p.Restarts, cmp.Or(strings.Join(responses, ", "), "none"))
}

func (e EventReport) writeText(w io.Writer) {
	gone := formatMS(e.LeasesGoneMS)
	recovered := formatMS(e.RecoveredMS)
	subject := e.Target + " killed"
	outcome := "all visitors served again after " + recovered
	switch e.Kind {
	case killDrain:
		subject = e.Target
		outcome = fmt.Sprintf("its leases left the netDB after %s, its last visitor left after %s", gone, formatMS(e.EmptiedMS))
	case killLeader:
		subject = "balancer " + subject
		outcome = "the next leader signed after " + recovered
	case killPlugin:
		outcome = "a new stream was answered after " + recovered
	case killRouter, killFrontend:
		outcome = fmt.Sprintf("its leases left the netDB after %s, %s", gone, outcome)
	}
	fmt.Fprintf(w, "  %-10s %s at %.1f s: %s\n", e.Kind, subject, float64(e.AtMS)/1000, outcome)
}

func formatMS(ms *int64) string {
	if ms == nil {
		return "(not yet)"
	}
	if *ms < 1000 {
		return fmt.Sprintf("%d ms", *ms)
	}
	return fmt.Sprintf("%.1f s", float64(*ms)/1000)
}
