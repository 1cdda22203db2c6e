package admin

import (
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
)

// A node's checks say whether the node is ready. These facts add what visitors experience, which in a cluster
// depends on the other machines. The Verdict and the events are derived from both.

// A SiteState says whether a site's visitors are served, by any machine.
type SiteState string

// The states of a site.
const (
	SiteServing SiteState = "serving"
	// SitePartial means that some services serve their visitors, and others do not.
	SitePartial SiteState = "partly serving"
	SiteDown    SiteState = "not serving"
	// SiteStarting means that the netDB has not confirmed the site yet, so visitors may or may not find it.
	SiteStarting SiteState = "starting"
	// SitePaused means that visitors wait for a step that ends by itself, such as a release or a move.
	SitePaused SiteState = "paused"
	// SiteUnknown means that the node reaches no leader, so other machines may or may not serve the site.
	SiteUnknown SiteState = "unknown"
)

// A Site is a site as its visitors experience it.
type Site struct {
	Name  string    `json:"name"`
	State SiteState `json:"state"`

	Address string          `json:"-"` // b32
	Reason  string          `json:"-"` // why it is down or paused
	Cause   controlpb.Cause `json:"-"` // of Reason
	Owner   string          `json:"-"`
	// NeedsPermit means that only the Owner serves it, and only while there is a leader.
	NeedsPermit bool `json:"-"`
	// Data is nil unless its services have data. It must not be modified.
	Data   *controlpb.Data `json:"-"`
	Losses Losses          `json:"-"`
	// LeaderReason is the leader's own text, which Reason may correct.
	LeaderReason string `json:"-"`
	// HasNoBackend means that the site has a problem on every machine.
	HasNoBackend bool `json:"-"`
	// Expired is when the last LeaseSet that the node knows has expired. It is set only in the state SiteUnknown.
	Expired time.Time `json:"-"`

	hasRecovered   bool   // see Reach
	awaitsMajority bool   // it is down, unless this machine is only cut off
	backupUnix     *int64 // as in Data, or this machine's later one
}

// A Reach says how much of a site its services serve, on all machines together. The leader counts a site as unreachable
// unless one machine is entirely healthy, which says less.
type Reach struct {
	// State is SiteServing, SitePartial or SiteDown. It is empty if the services do not decide it.
	State SiteState
	// Explains is the cause of the leader's reason that State replaces, if it has one.
	Explains controlpb.Cause
	// HasRecovered means that all services work, but one does not count as healthy yet.
	HasRecovered bool
	// Data is the leader's, which reaches a site's machines before the Cluster does.
	Data *controlpb.Data
}

// SetReach adds a Reach to the part of a node that serves one site.
func (s *Snapshot) SetReach(r Reach) { s.reach = r }

// A Cluster is what a node knows about its cluster.
type Cluster struct {
	Self   string // the node's machine
	Leader string // empty without a majority
	// CutOff means that the other machines have a leader, which does not reach this one.
	CutOff bool
	// IsStarting means that the node has no leader, but has had too little time to find one.
	IsStarting bool
	// HasNoPermits means that the node has had no leader for longer than a permit lasts.
	HasNoPermits bool
	// Steps say what to do without a majority, and what to expect. The first step comes first.
	Steps []string

	Sites    []Site
	Machines []Machine
	Routers  []Router // empty unless their states are known
}

// A Machine is a member of a Cluster.
type Machine struct {
	Name    string
	Down    bool
	Unknown bool
	Drained bool
	// LastContact is zero unless the machine is down, and the time is known.
	LastContact time.Time
	// Problems are those of a machine that is up, except for its routers' and its drain. One that is down has its fix here.
	Problems []Problem
}

// A Problem is why a Machine does not do all of its work.
type Problem struct {
	Address string // of the site, if it concerns only one
	Text    string
}

// A Router is one of the routers of a Cluster or a node.
type Router struct {
	Name    string
	Machine string
	Down    bool
	Reason  string // why it is down, if that is known
}

// AddRouter records the state of a router that this process uses. The Verdict prefers those of a Cluster.
func (s *Snapshot) AddRouter(name string, isUp bool) {
	s.routers = append(s.routers, Router{Name: name, Down: !isUp})
}

// AddLink is like AddRouter, for a connection that may lead to another machine's router.
func (s *Snapshot) AddLink(router string, isUp bool) {
	s.links = append(s.links, Router{Name: router, Down: !isUp})
}

// A localSite is a site that the node itself serves.
type localSite struct {
	name, address string
	label         string // as in JoinSite
	reach         Reach
	data          *LocalData
}

// SetSite marks s as the part of a node that serves one site. JoinSite then attributes its checks to that site.
func (s *Snapshot) SetSite(name, address string) {
	s.sites = []localSite{{name: name, address: address}}
}

// Repeat adds a check of the whole node to one site's part, so that the view of that site shows it. The Verdict
// counts only the original.
func (s *Snapshot) Repeat(c Check) {
	c.isRepeated = true
	s.Checks = append(s.Checks, c)
}

// Note adds something that has happened at a known time to the node's events. Later Snapshots may repeat it.
func (s *Snapshot) Note(at time.Time, severity Severity, text string) {
	s.notes = append(s.notes, Incident{At: at.UTC(), Severity: severity, Text: text})
}

// NoteLatest is like Note for the latest of a series, whose time is unknown. Its number distinguishes it from the others.
func (s *Snapshot) NoteLatest(number uint64, severity Severity, text string) {
	s.notes = append(s.notes, Incident{Severity: severity, Text: text, number: number})
}
