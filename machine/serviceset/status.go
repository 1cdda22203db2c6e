package serviceset

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/onelease/onelease/backend/host"
	"github.com/onelease/onelease/backend/plugin"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/monitor/admin"
)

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
	// Paused means that a release, a backup or a restart has stopped the service, and that its visitors wait.
	Paused bool `json:"paused,omitempty"`
	// AwaitsData means that the site's live copy is lost. Error then says where to put its data.
	AwaitsData bool `json:"awaits_data,omitempty"`
	// StandsBy is why the service is stopped while other machines serve the site; empty otherwise.
	StandsBy string `json:"stands_by,omitempty"`

	builtin string // which built-in service it is
	pause   controlpb.Cause
}

// PauseCause returns why the service is Paused. It is unspecified in a decoded status.
func (s ServiceStatus) PauseCause() controlpb.Cause { return s.pause }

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
	// Planned means that the process was asked to stop, as for a release, and did so.
	Planned bool `json:"planned,omitempty"`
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

func (u *unit) status() ServiceStatus {
	s := ServiceStatus{Name: u.Name, Kind: u.kind(), Instances: []InstanceStatus{}, builtin: u.Builtin}
	s.AwaitsData = u.awaitedData() != nil
	s.StandsBy = u.holding().reason
	if u.linkedHealth != nil {
		s.builtin = "linked"
	}
	if u.plugin == nil {
		if err := u.Health(); err != nil {
			s.Error = err.Error()
		}
		return s
	}
	stats := u.plugin.Stats()
	s.Restarts = stats.Restarts
	s.Reloads = stats.Reloads
	s.NextStart = admin.TimeOrNull(stats.NextStart)
	s.Waiting = stats.Waiting
	s.Unaccepted = stats.Unaccepted
	s.Traffic = Traffic(stats.Traffic)
	if last := stats.LastExit; !last.At.IsZero() {
		s.LastExit = &ExitStatus{At: last.At.UTC(), Reason: last.Reason, Lines: last.Lines, Planned: last.Planned}
	}
	s.Error = u.pause()
	s.pause = host.PauseOf(u.plugin.Health())
	if u.isResuming() {
		s.pause = host.PauseOf(errResuming)
		s.Error = errResuming.Error()
	}
	s.Paused = ctlwire.IsPause(s.pause)
	for _, i := range stats.Instances {
		s.Instances = append(s.Instances, statusOfInstance(i))
		if i.State == plugin.Running {
			s.Error = i.Problem
		}
	}
	if s.Error == "" && u.isIdle(u.set.current()) {
		s.Error = errIdle.Error()
	}

	if err := u.awaitedData(); err != nil {
		s.Error = err.Error()
	} else if s.StandsBy != "" {
		s.Error = ""
	}
	return s
}

func statusOfInstance(i plugin.InstanceStats) InstanceStatus {
	return InstanceStatus{
		PID:       i.PID,
		State:     string(i.State),
		Version:   i.Version,
		SHA256:    i.SHA256,
		Since:     i.Since.UTC(),
		Unhealthy: i.Unhealthy,
		Traffic:   Traffic(i.Traffic),
	}
}

func (u *unit) kind() string {
	switch {
	case u.snapshot().Plugin.Value != "":
		return "plugin"
	case u.plugin != nil:
		return "program"
	}
	return "builtin"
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
		healthy = service.Error == ""
		okText = "built in"
		failText = service.Error
	} else if service.Error != "" {
		healthy, failText = false, service.Error
	}
	if service.StandsBy != "" && service.Error == "" {
		healthy = true
		okText = "stands by, since " + service.StandsBy
	}
	s.NeedService(service.Name, cmp.Or(service.builtin, service.Kind), healthy, okText, failText)
	if service.Paused {
		s.MarkPaused(service.pause, "service "+service.Name)
	}
	reason := ""
	if !healthy {
		reason = firstClause(failText)
	}
	admin.MeasureIf(s, "onelease_service_failing", !healthy, service.Name, reason)
}

// firstClause returns the beginning of a failure, without the details that change or may be secret.
func firstClause(text string) string {
	if end := strings.IndexAny(text, ",;"); end >= 0 {
		text = text[:end]
	}
	text, _, _ = strings.Cut(text, ": ")
	return fmt.Sprintf("%.100s", text)
}

// MeasureService adds the metrics of a service that is a plugin.
func MeasureService(s *admin.Snapshot, name string, stats plugin.Stats) {
	t := stats.Traffic
	admin.MeasureAll(s, map[string]uint64{
		"onelease_service_processes":            uint64(len(stats.Instances)),
		"onelease_service_restarts_total":       stats.Restarts,
		"onelease_service_reloads_total":        stats.Reloads,
		"onelease_service_waiting":              uint64(stats.Waiting),
		"onelease_service_unaccepted_total":     stats.Unaccepted,
		"onelease_service_streams_open":         uint64(t.StreamsOpen),
		"onelease_service_streams_total":        t.Streams,
		"onelease_service_streams_broken_total": t.Broken,
		"onelease_service_bytes_in_total":       t.BytesIn,
		"onelease_service_bytes_out_total":      t.BytesOut,
		"onelease_service_packets_in_total":     t.PacketsIn,
		"onelease_service_packets_out_total":    t.PacketsOut,
		"onelease_service_dropped_in_total":     t.DroppedIn,
		"onelease_service_dropped_out_total":    t.DroppedOut,
	}, name)
}

// Status returns the status of each service.
func (set *Set) Status() (all []ServiceStatus) {
	for _, u := range set.current() {
		all = append(all, u.status())
	}
	return all
}

// Watch adds the checks of services and the metrics of plugins to a snapshot.
func (set *Set) Watch(s *admin.Snapshot, services []ServiceStatus) {
	for _, service := range services {
		checkService(s, service)
		if exit := service.LastExit; exit != nil && !exit.Planned {
			s.Note(exit.At, admin.Warn, service.Name+" exited: "+exit.Reason)
		}
	}
	for _, u := range set.current() {
		u.checkQueue(s)
		u.checkInstalled(s)
		if bridge := u.bridge(); bridge != nil {
			bridge.Watch(s)
		}
		if u.plugin != nil {
			stats := u.plugin.Stats()
			MeasureService(s, u.Name, stats)
			u.checkVersion(s)
			if stats.RolledBack != "" {
				s.NoteLatest(stats.Refusals, admin.Warn, "The release of "+u.Name+" failed: "+stats.RolledBack)
			}
		}
	}
	set.checkStops(s)
	set.checkData(s)
	set.watchBackups(s)
	set.checkAlone(s)
}
