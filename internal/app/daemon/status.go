package daemon

import (
	"fmt"
	"os"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/delegate"
	"github.com/onelease/onelease/backend/plugin"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/internal/app/admin"
	"github.com/onelease/onelease/internal/app/watch"
	"github.com/onelease/onelease/internal/lib/mirror"
	"github.com/onelease/onelease/internal/site"
)

// A Status is the status of a backend, in its JSON form.
type Status struct {
	Destination string `json:"destination"` // b32
	Name        string `json:"name"`        // empty if there is only one backend
	Weight      int    `json:"weight"`      // as announced to frontends; 0 means no new visitors
	Standby     bool   `json:"standby"`
	// Owner is the backend that owns the Destination on Onelease routers; this one if it equals
	// Name. It is empty if no owner is known, or on stock routers.
	Owner string `json:"owner"`
	// Copies is the number of the owner's sessions that this backend holds as a standby.
	Copies    int              `json:"copies"`
	PID       int              `json:"pid"`
	Since     time.Time        `json:"since"`
	Draining  bool             `json:"draining"`
	Frontends []FrontendStatus `json:"frontends"`
	Streams   int              `json:"streams"` // open streams
	Remotes   int              `json:"remotes"` // known visitors
	// Stranded counts the visitors that lost their frontend and have sent nothing since. Lost
	// counts all visitors that ever lost their frontend, and Stalled counts those among them that
	// did not respond in time. Moved counts the visitors that arrived through a different frontend
	// than before, whether or not their previous frontend was lost.
	Stranded int    `json:"stranded"`
	Lost     uint64 `json:"lost"`
	Stalled  uint64 `json:"stalled"`
	Moved    uint64 `json:"moved"`
	Stalls   Stalls `json:"stalls"`
	// SignsUntil is when the delegation expires. It is null if the master key signs, or there is no
	// delegation.
	SignsUntil *time.Time      `json:"signs_until"`
	Services   []ServiceStatus `json:"services"`
	// Cluster is the leader's status as last received, on Onelease routers.
	Cluster *watch.ClusterStatus `json:"cluster,omitempty"`
}

// Stalls mirrors backend.StallStats. It covers visitors that had streams when their frontend was
// lost.
type Stalls struct {
	Resumed     uint64 `json:"resumed"`     // the visitor's streams continued
	Unreachable uint64 `json:"unreachable"` // nothing more was received from the visitor
	Broken      uint64 `json:"broken"`      // the visitor returned, but a stream did not resume
	MedianMS    int64  `json:"median_ms"`   // median of the last 100 stalls; 0 if none resumed
	MaxMS       int64  `json:"max_ms"`
}

// A FrontendStatus is the status of the link to a frontend.
type FrontendStatus struct {
	Name       string    `json:"name"`
	State      string    `json:"state"` // connecting, up, waiting or refused
	Since      time.Time `json:"since"`
	Error      string    `json:"error"`
	Draining   bool      `json:"draining"`
	Remotes    int       `json:"remotes"`  // visitors whose replies use this frontend
	Stranded   int       `json:"stranded"` // visitors moved from a lost frontend that have sent nothing yet
	Hellos     uint64    `json:"hellos"`   // session pings sent to move those visitors here
	Connects   uint64    `json:"connects"` // how often the link came up
	PacketsIn  uint64    `json:"packets_in"`
	PacketsOut uint64    `json:"packets_out"`
	Dropped    uint64    `json:"dropped"` // packets that the link did not accept
}

// A ServiceStatus is the status of a service. For a built-in service, only Name, Kind and Error are
// set.
type ServiceStatus struct {
	Name string `json:"name"`
	Kind string `json:"kind"` // plugin, program or builtin
	// Instances are the running processes, newest first.
	Instances []InstanceStatus `json:"instances"`
	Restarts  uint64           `json:"restarts"`
	Reloads   uint64           `json:"reloads"`
	// NextStart is when the service will be restarted; null while it runs.
	NextStart *time.Time `json:"next_start"`
	// LastExit describes the last exit of a process; null if there was none.
	LastExit *ExitStatus `json:"last_exit"`
	// Waiting counts the streams that no process has accepted yet. Unaccepted counts the streams
	// that were reset because no process accepted them in time.
	Waiting    int     `json:"waiting"`
	Unaccepted uint64  `json:"unaccepted"`
	Traffic    Traffic `json:"traffic"` // of all processes
	// Error is the problem that the service reports; empty if it is healthy.
	Error string `json:"error"`
}

// An InstanceStatus is one process of a plugin.
type InstanceStatus struct {
	PID       int       `json:"pid"`
	State     string    `json:"state"`
	Version   string    `json:"version"`
	SHA256    string    `json:"sha256"`
	Since     time.Time `json:"since"`
	Unhealthy int       `json:"unhealthy"` // consecutive failed health checks
	Traffic   Traffic   `json:"traffic"`
}

// An ExitStatus describes the exit of a process.
type ExitStatus struct {
	At     time.Time `json:"at"`
	Reason string    `json:"reason"`
	Lines  []string  `json:"lines"` // the last lines of its log
}

// Traffic mirrors the traffic counters of plugin.Stats.
type Traffic struct {
	StreamsOpen int    `json:"streams_open"`
	Streams     uint64 `json:"streams"`
	Broken      uint64 `json:"broken"`
	BytesIn     uint64 `json:"bytes_in"`
	BytesOut    uint64 `json:"bytes_out"`
	PacketsIn   uint64 `json:"packets_in"`
	PacketsOut  uint64 `json:"packets_out"`
	DroppedIn   uint64 `json:"dropped_in"`
	DroppedOut  uint64 `json:"dropped_out"`
}

// Status returns the current status. It is meaningful only during Run.
func (d *Daemon) Status() Status { return d.statusOf(d.siteStatus()) }

// siteStatus returns the status of the site. The status is empty until Run has started the site,
// since a service manager may query it earlier.
func (d *Daemon) siteStatus() site.Status {
	if running := d.site.Load(); running != nil {
		return running.Status()
	}
	return site.Status{}
}

func (d *Daemon) statusOf(parts site.Status) Status {
	s := StatusOf(parts.Backend, d.set, d.startTime)
	s.Destination, s.Draining, s.Name, s.Standby = d.Address(), d.draining.Load(), d.name, d.cfg.Standby
	if own := parts.Own; own != nil {
		s.Owner, s.Copies = own.Owner, own.Copies
		if parts.Leader != nil && own.LeaderErr == nil {
			s.Cluster = new(watch.ClusterStatusOf(parts.Leader, time.Now()))
		}
	}
	return s
}

// StatusOf returns the status of a host and its services, which started at since. It does not set
// Destination and Draining.
func StatusOf(stats backend.Stats, set *Set, since time.Time) Status {
	s := Status{
		Name: stats.Name, Weight: stats.Weight, Standby: stats.Standby, PID: os.Getpid(), Since: since.UTC(),
		Streams: stats.Streams.Open, Remotes: stats.Remotes, SignsUntil: admin.TimeOrNull(stats.SignsUntil), Services: set.Status(),
		Stranded: stats.Stranded, Lost: stats.Lost, Stalled: stats.Stalled, Moved: stats.Moved, Stalls: stallsOf(stats.Stalls),
	}
	for _, f := range stats.Frontends {
		s.Frontends = append(s.Frontends, statusOfFrontend(f))
	}
	return s
}

func statusOfFrontend(f backend.FrontendStats) FrontendStatus {
	return FrontendStatus{
		Name: f.Name, State: f.State.String(), Since: f.Since.UTC(), Error: f.Error,
		Draining: f.Draining, Remotes: f.Remotes, Stranded: f.Stranded, Hellos: f.Hellos, Connects: f.Connects,
		PacketsIn: f.In, PacketsOut: f.Out, Dropped: f.Dropped,
	}
}

func stallsOf(s backend.StallStats) Stalls {
	return Stalls{
		Resumed: s.Resumed, Unreachable: s.Unreachable, Broken: s.Broken,
		MedianMS: s.P50.Milliseconds(), MaxMS: s.Max.Milliseconds(),
	}
}

func (u *unit) status() ServiceStatus {
	s := ServiceStatus{Name: u.Name, Kind: u.kind(), Instances: []InstanceStatus{}}
	if u.plugin == nil {
		u.mu.Lock()
		defer u.mu.Unlock()
		if u.healthErr != nil {
			s.Error = u.healthErr.Error()
		}
		return s
	}
	stats := u.plugin.Stats()
	s.Restarts, s.Reloads, s.NextStart = stats.Restarts, stats.Reloads, admin.TimeOrNull(stats.NextStart)
	s.Waiting, s.Unaccepted, s.Traffic = stats.Waiting, stats.Unaccepted, Traffic(stats.Traffic)
	if last := stats.LastExit; !last.At.IsZero() {
		s.LastExit = &ExitStatus{At: last.At.UTC(), Reason: last.Reason, Lines: last.Lines}
	}
	for _, i := range stats.Instances {
		s.Instances = append(s.Instances, statusOfInstance(i))
		if i.State == plugin.Running {
			s.Error = i.Problem
		}
	}
	return s
}

func statusOfInstance(i plugin.InstanceStats) InstanceStatus {
	return InstanceStatus{
		PID: i.PID, State: string(i.State), Version: i.Version, SHA256: i.SHA256,
		Since: i.Since.UTC(), Unhealthy: i.Unhealthy, Traffic: Traffic(i.Traffic),
	}
}

func (u *unit) kind() string {
	switch {
	case u.snapshot().Plugin != "":
		return "plugin"
	case u.plugin != nil:
		return "program"
	}
	return "builtin"
}

// Watch returns the backend's checks, metrics and status.
func (d *Daemon) Watch() *admin.Snapshot { return d.LastReload.AddTo(d.snapshotOf(d.siteStatus())) }

func (d *Daemon) snapshotOf(parts site.Status) *admin.Snapshot {
	stats, status := parts.Backend, d.statusOf(parts)
	s := &admin.Snapshot{Role: admin.RoleBackend, Name: status.Name, Status: status}
	s.Brief = fmt.Sprintf("%d streams, %d visitors", status.Streams, status.Remotes)
	s.Need("drain", !status.Draining, "none", "shutting down; no new streams are accepted")
	if own := mirror.Copy[*onelease.OwnStatus](parts.Own); own != nil {
		checkOwner(s, own)
		if c := status.Cluster; c != nil && own.StandsBy {
			s.Need("reachable", c.Unreachable == "", "new visitors can be served", c.Unreachable)
		}
		MeasureOwn(s, own)
	} else {
		CheckFrontends(s, stats.Frontends)
	}
	checkSigning(s, stats, parts.Delegation, time.Now())
	d.set.Watch(s, status.Services)
	Measure(s, stats, status.Draining)
	return s
}

// Measure adds the metrics of a backend, except those of its services.
func Measure(s *admin.Snapshot, stats backend.Stats, draining bool) {
	measureHost(s, stats)
	admin.MeasureIf(s, "onelease_backend_draining", draining)
	measureStreams(s, stats.Streams)
}

// CheckFrontends adds the checks of the links to frontends: the backend is ready while one of them
// is up.
func CheckFrontends(s *admin.Snapshot, frontends []backend.FrontendStats) {
	up, down := 0, ""
	for _, f := range frontends {
		if f.State == backend.LinkUp {
			up++
			continue
		}
		down += fmt.Sprintf("; %s is %s", f.Name, f.State)
		if f.Error != "" {
			down += ": " + f.Error
		}
	}
	text := fmt.Sprintf("%d of %d up", up, len(frontends))
	s.Need("frontends", up > 0, text, text+down)
	s.Advise("all-frontends", up == len(frontends), text, text+down)
}

func checkSigning(s *admin.Snapshot, stats backend.Stats, delegation *delegate.Status, now time.Time) {
	until := stats.SignsUntil
	switch {
	case until.IsZero() && delegation == nil:
		s.Need("signing", true, "with the master key", "")
	case until.IsZero():
		s.Need("signing", delegation.HandedOver, "with the master key", "no delegation from the leader yet: "+delegation.Error)
	default:
		s.Need("signing", now.Before(until), "delegation valid for "+until.Sub(now).Round(time.Second).String(), "the delegation has expired: no balancer has renewed it")
	}
}

func checkService(s *admin.Snapshot, service ServiceStatus) {
	running := 0
	for _, i := range service.Instances {
		if i.State == string(plugin.Running) {
			running++
		}
	}
	okText, failText := fmt.Sprintf("%d running", running), "no process is running"
	if service.NextStart != nil {
		failText += ", next start at " + service.NextStart.Format(time.RFC3339)
	}
	if last := service.LastExit; last != nil {
		failText += "; last exit: " + last.Reason
	}
	healthy := running > 0
	if service.Kind == "builtin" {
		healthy, okText, failText = service.Error == "", "built in", service.Error
	} else if service.Error != "" {
		healthy, failText = false, service.Error
	}
	s.Need("service "+service.Name, healthy, okText, failText)
}

func measureHost(s *admin.Snapshot, stats backend.Stats) {
	for _, f := range stats.Frontends {
		admin.MeasureIf(s, "onelease_backend_frontend_up", f.State == backend.LinkUp, f.Name)
		admin.MeasureIf(s, "onelease_backend_frontend_draining", f.Draining, f.Name)
		admin.Measure(s, "onelease_backend_frontend_remotes", f.Remotes, f.Name)
		admin.Measure(s, "onelease_backend_frontend_stranded", f.Stranded, f.Name)
		admin.Measure(s, "onelease_backend_frontend_connects_total", f.Connects, f.Name)
		admin.Measure(s, "onelease_backend_frontend_packets_in_total", f.In, f.Name)
		admin.Measure(s, "onelease_backend_frontend_packets_out_total", f.Out, f.Name)
		admin.Measure(s, "onelease_backend_frontend_dropped_total", f.Dropped, f.Name)
		admin.Measure(s, "onelease_backend_frontend_hellos_total", f.Hellos, f.Name)
	}
	admin.Measure(s, "onelease_backend_weight", stats.Weight)
	admin.MeasureTime(s, "onelease_backend_signs_until_timestamp_seconds", stats.SignsUntil)
	admin.MeasureAll(s, map[string]uint64{
		"onelease_backend_remotes": uint64(stats.Remotes), "onelease_backend_stranded": uint64(stats.Stranded),
		"onelease_backend_remotes_lost_total": stats.Lost, "onelease_backend_remotes_moved_total": stats.Moved,
		"onelease_backend_remotes_stalled_total":    stats.Stalled,
		"onelease_backend_stalls_resumed_total":     stats.Stalls.Resumed,
		"onelease_backend_stalls_unreachable_total": stats.Stalls.Unreachable,
		"onelease_backend_stalls_broken_total":      stats.Stalls.Broken,
		"onelease_backend_unsigned_total":           stats.Unsigned,
		"onelease_backend_packets_unclaimed_total":  stats.Unclaimed,
		"onelease_backend_packets_invalid_total":    stats.Invalid,
		"onelease_backend_packets_overflow_total":   stats.Overflow,
		"onelease_backend_faults_total":             stats.Faults,
	})
	if stats.Stalls.Resumed > 0 {
		admin.MeasureSeconds(s, "onelease_backend_stall_median_seconds", stats.Stalls.P50)
		admin.MeasureSeconds(s, "onelease_backend_stall_max_seconds", stats.Stalls.Max)
	}
}

func measureStreams(s *admin.Snapshot, streams streaming.Stats) {
	if streams.Full {
		s.Advise("stream-limit", false, "", "streams were refused in the last minute: raise --max-streams")
	}
	admin.MeasureAll(s, map[string]uint64{
		"onelease_streams_open": uint64(streams.Open), "onelease_streams_accepted_total": streams.Accepted,
		"onelease_streams_dialled_total": streams.Dialled, "onelease_streams_refused_total": streams.Refused,
		"onelease_streams_bytes_in_total": streams.BytesIn, "onelease_streams_bytes_out_total": streams.BytesOut,
		"onelease_streams_packets_in_total": streams.PacketsIn, "onelease_streams_packets_out_total": streams.PacketsOut,
		"onelease_streams_retransmits_total": streams.Retransmits, "onelease_streams_duplicates_total": streams.Duplicates,
		"onelease_streams_resets_total": streams.Resets, "onelease_streams_timeouts_total": streams.Timeouts,
		"onelease_streams_invalid_total": streams.Invalid, "onelease_streams_unsigned_total": streams.Unsigned,
		"onelease_streams_unclaimed_total": streams.Unclaimed, "onelease_streams_choked_total": streams.Choked,
		"onelease_streams_faults_total": streams.Faults,
	})
}

// MeasureService adds the metrics of a service that is a plugin.
func MeasureService(s *admin.Snapshot, name string, stats plugin.Stats) {
	t := stats.Traffic
	admin.MeasureAll(s, map[string]uint64{
		"onelease_service_processes": uint64(len(stats.Instances)), "onelease_service_restarts_total": stats.Restarts,
		"onelease_service_reloads_total": stats.Reloads, "onelease_service_waiting": uint64(stats.Waiting),
		"onelease_service_unaccepted_total": stats.Unaccepted, "onelease_service_streams_open": uint64(t.StreamsOpen),
		"onelease_service_streams_total": t.Streams, "onelease_service_streams_broken_total": t.Broken,
		"onelease_service_bytes_in_total": t.BytesIn, "onelease_service_bytes_out_total": t.BytesOut,
		"onelease_service_packets_in_total": t.PacketsIn, "onelease_service_packets_out_total": t.PacketsOut,
		"onelease_service_dropped_in_total": t.DroppedIn, "onelease_service_dropped_out_total": t.DroppedOut,
	}, name)
}
