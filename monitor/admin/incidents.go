package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/internal/quantity"
)

// An Incident is an entry of the status page's events: a fault with its start and end, or a change.
type Incident struct {
	At       time.Time `json:"at"`
	Site     string    `json:"site,omitempty"` // empty if it concerns all sites
	Severity Severity  `json:"severity,omitempty"`
	Text     string    `json:"text"`
	// A fault is Ongoing, or has Ended. A change has neither.
	Ongoing bool       `json:"ongoing,omitempty"`
	Ended   *time.Time `json:"ended,omitempty"`

	number uint64 // see NoteLatest
}

const (
	maxIncidents     = 200
	incidentLifetime = 24 * time.Hour
	// startTimeout is how long a new node or site may have a fault without leaving an Incident.
	startTimeout = time.Minute
	// settleTimeout is how long a warning may last without leaving an Incident. Each election causes several.
	settleTimeout = 5 * time.Second
	// sumInterval is the period over which the increases of a counter make one Incident.
	sumInterval = time.Minute
)

// A findingKey identifies a fault while its text changes.
type findingKey struct {
	kind          findingKind
	site, subject string
}

func (f finding) key() findingKey {
	if f.kind == expiry { // the outage lasts until a leader reports the site as served
		return findingKey{outage, f.site, f.subject}
	}
	return findingKey{f.kind, f.site, f.subject}
}

// An episode is an ongoing fault.
type episode struct {
	incident  *Incident
	cause     string
	vagueness int
	// nextCause is another cause that the fault has had since nextAt. If it lasts, it gets an episode of its own.
	nextCause string
	nextAt    time.Time
	// isOfStart means that the fault began before its site or node first worked.
	isOfStart bool
}

// A siteRecord is what an incidentLog remembers of a site.
type siteRecord struct {
	owner     string
	wasServed bool
	// startedAt is when visitors could first have been served, if only by a part of the site.
	startedAt  time.Time
	isStarting bool // its state is SiteStarting
	isOwn      bool // see judgement.isOwn
	data       dataRecord
}

// An incidentLog derives Incidents from successive Snapshots. It runs in the node, since a page that is opened
// after a fault has not seen it.
type incidentLog struct {
	start     time.Time   // of the process
	incidents []*Incident // in the order of their discovery
	episodes  map[findingKey]*episode

	hasWorked bool
	leader    string
	sites     map[string]siteRecord // nil before the first Snapshot
	joinedAt  map[string]time.Time  // of all machines; zero for those of the first list, and nil before that
	notes     []Incident            // of the last Snapshot
	counters  map[counterKey]*counterRecord
}

func newIncidentLog(now time.Time) *incidentLog {
	l := &incidentLog{start: now.UTC().Truncate(time.Millisecond), episodes: map[findingKey]*episode{}}
	l.add(Incident{At: l.start, Text: "Onelease started"})
	return l
}

// add dates nothing before the start, since the node has not seen what its stored state or a peer says of that time.
func (l *incidentLog) add(i Incident) *Incident {
	if i.At.Before(l.start) {
		i.At = l.start
	}
	l.incidents = append(l.incidents, &i)
	return &i
}

// record notes what has changed, and sets the start of each finding.
func (l *incidentLog) record(j *judgement) {
	l.recordSites(j)
	l.recordMachines(j)
	l.recordFaults(j)
	l.recordLeader(j)
	l.recordNotes(j.snapshot)
	l.recordCounters(j.snapshot)
	l.trim(j.snapshot.at)
}

func (l *incidentLog) recordSites(j *judgement) {
	now := j.snapshot.at
	before := l.sites
	l.sites = map[string]siteRecord{}
	for _, site := range j.sites {
		record := before[site.Name]
		record.isOwn = j.isOwn(site.Name)
		if record.isOwn && !before[site.Name].isOwn && before != nil {
			l.add(Incident{At: now, Site: site.Name, Text: "The site was added"})
		}
		if record.isOwn && site.State == SiteServing && !record.wasServed {
			record.wasServed = true
			l.add(Incident{At: now, Site: site.Name, Severity: Good, Text: "The site is served"})
		}
		if record.startedAt.IsZero() && slices.Contains([]SiteState{SiteServing, SitePartial, SiteStarting}, site.State) {
			record.startedAt = now
		}
		record.isStarting = site.State == SiteStarting
		if site.Owner != "" && site.Owner != record.owner {
			if record.owner != "" && site.Data == nil { // for data, an owner need not be the machine that serves
				l.add(Incident{At: now, Site: site.Name, Text: site.Owner + " became the owner"})
			}
			record.owner = site.Owner
		}
		l.recordData(site, &record.data, now)
		l.sites[site.Name] = record
	}

	for name, record := range before {
		if record.isOwn && !l.sites[name].isOwn {
			l.add(Incident{At: now, Site: name, Text: "The site was removed"})
		}

		// The last machine to remove a site stops serving it first, which is no outage.
		key := findingKey{kind: outage, site: name}
		if _, remains := l.sites[name]; !remains && !record.isOwn && l.episodes[key] != nil {
			l.forget(key)
		}
	}
}

// isOwn reports whether a site is in the configuration of this machine. A balancer has none, and counts all.
func (j *judgement) isOwn(site string) bool {
	return j.snapshot.Role != RoleUp || slices.ContainsFunc(j.snapshot.sites, func(s localSite) bool { return s.name == site })
}

// recordMachines notes the machines that have joined.
func (l *incidentLog) recordMachines(j *judgement) {
	machines := j.cluster.Machines
	if j.cluster.Leader == "" || slices.ContainsFunc(machines, func(m Machine) bool { return m.Unknown }) {
		return
	}

	before := l.joinedAt
	l.joinedAt = map[string]time.Time{}
	for _, m := range machines {
		at, isKnown := before[m.Name]
		if !isKnown && before != nil {
			at = j.snapshot.at
			l.add(Incident{At: at, Text: "Machine " + m.Name + " joined"})
		}
		l.joinedAt[m.Name] = at
	}
}

// isOfJoin reports whether a fault is that of a machine which has only just joined, or of its router.
func (l *incidentLog) isOfJoin(j *judgement, f finding) bool {
	machine := f.subject
	if i := slices.IndexFunc(j.routers, func(r Router) bool { return r.Name == f.subject }); i >= 0 && f.kind == lostRouter {
		machine = j.routers[i].Machine
	} else if f.kind != machineProblem {
		return false
	}
	return j.snapshot.at.Sub(l.joinedAt[machine]) < startTimeout
}

// forget drops an episode with its Incident.
func (l *incidentLog) forget(key findingKey) {
	l.incidents = slices.DeleteFunc(l.incidents, func(i *Incident) bool { return i == l.episodes[key].incident })
	delete(l.episodes, key)
}

func (l *incidentLog) recordFaults(j *judgement) {
	now := j.snapshot.at
	current := map[findingKey]bool{}
	for i, f := range j.findings {
		isNew := l.episodes[f.key()] == nil
		since := l.follow(f, now)
		if isNew && l.isOfJoin(j, f) {
			l.episodes[f.key()].isOfStart = true
		}
		if f.kind != lostMachine || f.since.IsZero() { // the leader knows of the time before this process
			j.findings[i].since = since
		}
		current[f.key()] = true
	}

	for key, e := range l.episodes {
		isHidden := slices.ContainsFunc(j.hidden, func(f finding) bool { return f.key() == key && f.cause == e.cause })
		if !current[key] && !isHidden && !j.isUnknown(key) {
			l.end(key, e, now)
		}
	}
	l.hasWorked = l.hasWorked || j.snapshot.Ready()
}

// follow begins or continues the episode of f, and returns since when f has had its cause.
func (l *incidentLog) follow(f finding, now time.Time) time.Time {
	e := l.episodes[f.key()]
	if e == nil {
		return l.begin(f, now).incident.At
	}

	if f.vagueness < e.vagueness && now.Sub(e.incident.At) < settleTimeout { // a cause can show later than its effect
		e.incident.Text = f.incidentText()
		e.cause = f.cause
		e.vagueness = f.vagueness
	}
	if f.cause == e.cause || f.cause == "" || e.cause == "" {
		e.nextCause = ""
		return e.incident.At
	}

	if f.cause != e.nextCause {
		e.nextCause = f.cause
		e.nextAt = now
	}
	if now.Sub(e.nextAt) >= settleTimeout {
		l.end(f.key(), e, e.nextAt)
		f.since = e.nextAt
		l.begin(f, now)
	}
	return e.nextAt
}

func (l *incidentLog) begin(f finding, now time.Time) *episode {
	at := now
	if !f.since.IsZero() && f.since.Before(now) {
		at = f.since.UTC()
	}
	isOfStart := !l.hasWorked
	if site, known := l.sites[f.site]; known {
		isOfStart = site.isOfStart(f, now)
	}

	incident := l.add(Incident{At: at, Site: f.site, Severity: f.severity(), Text: f.incidentText(), Ongoing: true})
	e := &episode{incident: incident, cause: f.cause, vagueness: f.vagueness, isOfStart: isOfStart && f.kind != lostMachine}
	l.episodes[f.key()] = e
	return e
}

// isOfStart reports whether a fault that appears now belongs to the start of the site.
func (r siteRecord) isOfStart(f finding, now time.Time) bool {
	hadStarted := !r.startedAt.IsZero() && r.startedAt.Before(now)
	return !r.wasServed && (!hadStarted || (r.isStarting && f.severity() == Warn))
}

func (l *incidentLog) end(key findingKey, e *episode, now time.Time) {
	lasted := now.Sub(e.incident.At)
	wasStarting := e.isOfStart && lasted < startTimeout
	wasSettling := key.kind >= starting && lasted < settleTimeout
	if wasStarting || wasSettling {
		l.forget(key)
		return
	}

	delete(l.episodes, key)
	e.incident.Ongoing = false
	e.incident.Ended = &now
}

func (f finding) incidentText() string {
	switch f.kind {
	case lostMachine:
		return "Machine " + f.subject + " is down"
	case lostRouter:
		return "Router " + f.subject + " is down"
	case drainedMachine:
		return "Machine " + f.subject + " is drained"
	case machineProblem:
		return capitalize(f.clause) + ": " + shorten(strings.Join(f.details, "; "))
	}
	return capitalize(f.describe(nil))
}

// isUnknown reports whether the node has no leader, and so cannot determine whether a fault persists.
func (j *judgement) isUnknown(key findingKey) bool {
	isMachineUnknown := slices.ContainsFunc(j.cluster.Machines, func(m Machine) bool { return m.Name == key.subject && m.Unknown })
	switch key.kind {
	case outage, partialOutage:
		return slices.ContainsFunc(j.sites, func(s Site) bool { return s.Name == key.site && s.State == SiteUnknown })
	case lostMachine, machineProblem, drainedMachine:
		return isMachineUnknown
	case lostRouter:
		return j.snapshot.Cluster != nil && len(j.cluster.Routers) == 0 && j.cluster.Leader == ""
	}
	return false
}

func (l *incidentLog) recordLeader(j *judgement) {
	leader := j.cluster.Leader
	if leader == "" || leader == l.leader {
		return
	}
	if l.leader != "" {
		l.add(Incident{At: j.snapshot.at, Text: leader + " became the leader"})
	}
	l.leader = leader
}

func (l *incidentLog) recordNotes(s *Snapshot) {
	for _, note := range s.notes {
		if slices.Contains(l.notes, note) {
			continue
		}
		note.At = cmp.Or(note.At, s.at)
		l.add(note)
	}
	l.notes = s.notes
}

// countedIncidents describes an increase of each counter that makes an Incident.
var countedIncidents = map[string]func(label string, n int) (Severity, string){
	"onelease_service_reloads_total": func(plugin string, n int) (Severity, string) {
		return Good, "Plugin " + plugin + " was released" + either(n > 1, fmt.Sprintf(" %d times", n), "")
	},
	"onelease_backend_stalls_resumed_total": func(_ string, n int) (Severity, string) {
		return Good, quantity.Of(n, "visitor") + " moved to another router"
	},
	"onelease_backend_stalls_broken_total": func(_ string, n int) (Severity, string) {
		return Warn, quantity.Of(n, "visitor") + " lost a stream"
	},
}

type counterKey struct{ metric, site, label string }

// A counterRecord holds a counter's last value, and the Incident that sums its latest increases.
type counterRecord struct {
	value, sum float64
	incident   *Incident
}

func (l *incidentLog) recordCounters(s *Snapshot) {
	before := l.counters
	l.counters = map[counterKey]*counterRecord{}
	for _, m := range s.samples {
		describe := countedIncidents[m.metric]
		if describe == nil {
			continue
		}
		key := counterKey{m.metric, m.site, strings.Join(m.labels, " ")}
		r := before[key]
		if r == nil {
			r = &counterRecord{value: m.value}
		}
		l.counters[key] = r

		increase := m.value - r.value
		r.value = m.value
		if increase <= 0 {
			continue
		}
		if r.incident == nil || s.at.Sub(r.incident.At) > sumInterval {
			r.incident = l.add(Incident{At: s.at, Site: s.siteLabelled(m.site)})
			r.sum = 0
		}
		r.sum += increase
		r.incident.Severity, r.incident.Text = describe(key.label, int(r.sum))
	}
}

// trim drops old Incidents. Ongoing faults stay, and outages stay longer than the rest, so that a flapping warning
// cannot displace them.
func (l *incidentLog) trim(now time.Time) {
	l.incidents = slices.DeleteFunc(l.incidents, func(i *Incident) bool {
		last := i.At
		if i.Ended != nil {
			last = *i.Ended
		}
		return !i.Ongoing && now.Sub(last) > incidentLifetime
	})

	for len(l.incidents) > maxIncidents {
		older := l.incidents[:len(l.incidents)/2]
		oldest := slices.IndexFunc(older, func(i *Incident) bool { return !i.Ongoing && i.Severity != Bad })
		if oldest < 0 {
			oldest = slices.IndexFunc(l.incidents, func(i *Incident) bool { return !i.Ongoing })
		}
		if oldest < 0 {
			return
		}
		l.incidents = slices.Delete(l.incidents, oldest, oldest+1)
	}
}

// list returns a copy of the Incidents, the newest first.
func (l *incidentLog) list() []Incident {
	all := make([]Incident, 0, len(l.incidents))
	for _, i := range slices.Backward(l.incidents) {
		all = append(all, *i)
	}
	slices.SortStableFunc(all, func(a, b Incident) int { return b.At.Compare(a.At) })
	return all
}
