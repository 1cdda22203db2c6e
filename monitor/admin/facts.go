package admin

import (
	"strings"
	"time"

	"github.com/onelease/onelease/i2p/leaseplan"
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
	// SitePaused means that visitors wait for a release or a backup.
	SitePaused SiteState = "paused"
	// SiteUnknown means that the node reaches no leader, so other machines may or may not serve the site.
	SiteUnknown SiteState = "unknown"
)

// A Site is a site as its visitors experience it.
type Site struct {
	Name  string    `json:"name"`
	State SiteState `json:"state"`

	Address string `json:"-"` // b32
	Reason  string `json:"-"` // why it is down or paused
	Owner   string `json:"-"`
	// LeaderReason is the leader's own text, which Reason may correct.
	LeaderReason string `json:"-"`
	// HasNoBackend means that the site has a problem on every machine.
	HasNoBackend bool `json:"-"`
	// Expired is when the last LeaseSet that the node knows has expired. It is set only in the state SiteUnknown.
	Expired time.Time `json:"-"`

	hasRecovered bool // see Reach
}

// A Reach says how much of a site its services serve, on all machines together. The leader counts a site as unreachable
// unless one machine is entirely healthy, which says less.
type Reach struct {
	// State is SiteServing, SitePartial or SiteDown. It is empty if the services do not decide it.
	State SiteState
	// Explains is the leader's reason that State replaces. It is empty if the leader has none.
	Explains string
	// HasRecovered means that all services work, but one does not count as healthy yet.
	HasRecovered bool
}

// SetReach adds a Reach to the part of a node that serves one site.
func (s *Snapshot) SetReach(r Reach) { s.reach = r }

// IsUnconfirmed reports whether a site counts as unreachable only because the netDB has not confirmed it yet.
func IsUnconfirmed(reason string) bool { return strings.Contains(reason, leaseplan.ErrPending.Error()) }

// A Cluster is what a node knows about its cluster.
type Cluster struct {
	Self   string // the node's machine
	Leader string // empty without a majority
	// CutOff means that the other machines have a leader, which does not reach this one.
	CutOff bool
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

// A localSite is a site that the node itself serves.
type localSite struct {
	name, address string
	label         string // as in JoinSite
	reach         Reach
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
