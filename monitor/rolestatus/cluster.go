package rolestatus

import (
	"cmp"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/monitor/admin"
)

// A ClusterStatus is the leader's view of the Destination and its routers, in its JSON form. It is
// the output of "onelease status --json".
type ClusterStatus struct {
	Destination    string       `json:"destination"`               // b32
	PrivateAddress string       `json:"private_address,omitempty"` // b33, if the Destination is private
	InOffice       bool         `json:"in_office"`
	Leader         string       `json:"leader"` // the leader's name; empty, like leader_address, if it does not respond
	LeaderAddress  string       `json:"leader_address"`
	Term           uint64       `json:"term"`
	Epoch          uint64       `json:"epoch"`
	Publishes      uint64       `json:"publishes"`
	LeaseSet       *LeaseSet    `json:"leaseset"`    // null if this leader has signed none
	Publication    *Publication `json:"publication"` // of that LeaseSet; null if there is none
	NetDB          *NetDB       `json:"netdb"`       // null before the first lookup
	// RefugeUntil is the time until which the published LeaseSet lists a standby router instead of
	// the members, provided that a standby router has tunnels. It is null unless a member was lost
	// recently.
	RefugeUntil *time.Time        `json:"refuge_until"`
	Frontends   []ClusterFrontend `json:"frontends"`
	Backends    []ClusterBackend  `json:"backends"`    // only backends with names
	Owner       string            `json:"owner"`       // the backend with the sessions on Onelease routers, or empty
	Unreachable string            `json:"unreachable"` // why new visitors cannot be served; empty if they can
	// Unconfirmed means that Unreachable is only that the netDB has not confirmed a new LeaseSet.
	Unconfirmed bool `json:"unconfirmed,omitempty"`
	// Checks are the results of LeaderChecks. Unlike the leader's /readyz, they do not say when a
	// failure began.
	Checks []CheckResult `json:"checks"`
	// Destinations are the added Destinations. All other fields except Checks describe the first.
	Destinations []DestinationSummary `json:"destinations,omitempty"`
	// Overview is set by AskNodes.
	Overview *Overview `json:"overview,omitempty"`
	// Verdict and Data are set by Judge.
	Verdict *admin.Verdict   `json:"verdict,omitempty"`
	Data    []admin.SiteData `json:"data,omitempty"`
}

// A CheckResult is the result of one of the LeaderChecks.
type CheckResult struct {
	Name string `json:"name"`
	OK   bool   `json:"ok"`
	Text string `json:"text"`

	paused bool
	cause  controlpb.Cause
}

func resultOf(c admin.Check) CheckResult { return CheckResult{c.Name, c.OK, c.Text, c.Paused, c.Cause} }

// A LeaseSet describes the last published LeaseSet, or a per-router one. AgeMS is measured by this
// machine's clock.
type LeaseSet struct {
	Term      uint64    `json:"term"`
	Seq       uint64    `json:"seq"`
	Published time.Time `json:"published"`
	Expires   time.Time `json:"expires"`
	AgeMS     int64     `json:"age_ms"`
	Leases    uint32    `json:"leases"`
	Routers   uint32    `json:"routers"`
}

// A Publication describes the progress of publishing the last LeaseSet.
type Publication struct {
	At         time.Time  `json:"at"`         // when it was sent to the publishers
	Publishers []string   `json:"publishers"` // publishers that are connected and have a working router
	GivenTo    []string   `json:"given_to"`   // frontends whose routers have installed the LeaseSet
	Given      *time.Time `json:"given"`      // when the first router installed it; null if none has
}

// A NetDB is the result of the last lookup of the Destination.
type NetDB struct {
	At        time.Time  `json:"at"`
	By        string     `json:"by"` // the frontend that made the lookup
	Found     bool       `json:"found"`
	Error     string     `json:"error"`      // why the lookup failed
	LastFound *time.Time `json:"last_found"` // null if never during this leader's term
	Misses    uint32     `json:"misses"`     // consecutive lookups that found nothing
}

// A ClusterFrontend is a frontend and its router, as the leader knows them. FrontendStatus is the
// frontend's own view.
type ClusterFrontend struct {
	Name         string         `json:"name"`
	Member       bool           `json:"member"`
	Publisher    bool           `json:"publisher"`
	Refuge       bool           `json:"refuge"`
	OwnRouter    bool           `json:"own_router,omitempty"` // an Onelease router, which needs no roles
	Attached     bool           `json:"attached"`
	RouterUp     bool           `json:"router_up"`
	Leases       int            `json:"leases"`
	Listed       uint32         `json:"listed"` // leases in the published LeaseSet
	Tunnels      []ListedTunnel `json:"tunnels"`
	Own          *LeaseSet      `json:"own"` // its per-router LeaseSet, or null
	InstalledSeq uint64         `json:"installed_seq"`
	Draining     bool           `json:"draining"`
	DrainUntil   *time.Time     `json:"drain_until"`  // null if not draining, or if the drain has no deadline
	ClockOffMS   *int64         `json:"clock_off_ms"` // how far its clock is ahead of the leader's; null if unknown
	Error        string         `json:"error"`
	Pools        *Pools         `json:"pools,omitempty"` // only for an Onelease router
}

// Pools holds the sizes of a router's fast tier and tunnel pools, and counts the tunnel builds for
// which this leader selected the hops.
type Pools struct {
	FastPeers    uint32 `json:"fast_peers"`
	Inbound      uint32 `json:"inbound"`
	Outbound     uint32 `json:"outbound"`
	Built        uint64 `json:"built"`
	BuildsFailed uint64 `json:"builds_failed"`
}

// A ListedTunnel is a Tunnel that also records whether visitors can find it.
type ListedTunnel struct {
	Gateway string    `json:"gateway"`
	Tunnel  uint32    `json:"tunnel"`
	Ends    time.Time `json:"ends"`
	Listed  bool      `json:"listed"` // in the published LeaseSet
}

// ClusterStatusOf converts s to its JSON form.
func ClusterStatusOf(s *controlpb.Status, now time.Time) ClusterStatus {
	v := ClusterStatus{
		Destination:    s.GetDestination(),
		PrivateAddress: s.GetPrivateAddress(),
		InOffice:       s.GetLeader(),
		Leader:         s.GetLeaderName(),
		LeaderAddress:  s.GetLeaderAddress(),
		Term:           s.GetTerm(),
		Epoch:          s.GetEpoch(),
		Publishes:      s.GetPublishes(),
		LeaseSet:       leaseSetOf(s.GetMerged(), now),
		RefugeUntil:    timeOfMS(s.GetRefugeUntilMs()),
		Frontends:      []ClusterFrontend{},
		Backends:       backendsOf(s),
		Owner:          s.GetOwner(),
		Unreachable:    s.GetUnreachable(),
		Unconfirmed:    roster.CauseOf(s) == controlpb.Cause_CAUSE_UNCONFIRMED,
	}
	for _, c := range LeaderChecks(s, now) {
		v.Checks = append(v.Checks, resultOf(c))
	}
	if p := s.GetPublication(); p != nil {
		v.Publication = &Publication{
			At:         time.UnixMilli(p.GetAtMs()).UTC(),
			Publishers: append([]string{}, p.GetPublishers()...),
			GivenTo:    append([]string{}, p.GetTakenBy()...),
			Given:      timeOfMS(p.GetTakenMs()),
		}
	}
	if n := s.GetNetDb(); n != nil {
		v.NetDB = &NetDB{
			At:        time.UnixMilli(n.GetAtMs()).UTC(),
			By:        n.GetBy(),
			Found:     n.GetFound(),
			Error:     n.GetError(),
			LastFound: timeOfMS(n.GetFoundMs()),
			Misses:    n.GetMisses(),
		}
	}
	listed := listedIn(s.GetMerged())
	for _, f := range s.GetFrontends() {
		frontend := clusterFrontendOf(f, listed, now)
		frontend.OwnRouter = s.GetOwnRouters()
		if frontend.OwnRouter {
			frontend.Error = cmp.Or(frontend.Error, roster.RouterProblem(s, f))
			frontend.Pools = &Pools{f.GetFastPeers(), f.GetInboundTunnels(), f.GetOutboundTunnels(), f.GetBuilt(), f.GetBuildsFailed()}
		}
		v.Frontends = append(v.Frontends, frontend)
	}
	return v
}

// leaseSetOf converts m to its JSON form. It returns nil if m is nil.
func leaseSetOf(m *controlpb.LeaseSetStatus, now time.Time) *LeaseSet {
	if m == nil {
		return nil
	}
	published := time.Unix(m.GetPublished(), 0).UTC()
	return &LeaseSet{
		Term:      m.GetTerm(),
		Seq:       m.GetSeq(),
		Published: published,
		Expires:   time.Unix(m.GetExpires(), 0).UTC(),
		AgeMS:     now.Sub(published).Milliseconds(),
		Leases:    m.GetLeases(),
		Routers:   m.GetRouters(),
	}
}

// A tunnelKey identifies a tunnel.
type tunnelKey struct {
	gateway i2p.Hash
	tunnel  uint32
}

// listedIn returns the set of tunnels in the published LeaseSet.
func listedIn(m *controlpb.LeaseSetStatus) map[tunnelKey]bool {
	listed := map[tunnelKey]bool{}
	ls, _, err := i2p.ParseLeaseSet2(m.GetLeaseSet())
	if err != nil {
		return listed
	}
	for _, l := range ls.Leases {
		listed[tunnelKey{l.Gateway, l.Tunnel}] = true
	}
	return listed
}

func clusterFrontendOf(f *controlpb.FrontendStatus, listed map[tunnelKey]bool, now time.Time) ClusterFrontend {
	v := ClusterFrontend{
		Name:         f.GetName(),
		Member:       f.GetMember(),
		Publisher:    f.GetPublisher(),
		Refuge:       f.GetRefuge(),
		Attached:     f.GetAttached(),
		RouterUp:     f.GetUp(),
		Leases:       len(f.GetLeases()),
		Listed:       f.GetListed(),
		Tunnels:      []ListedTunnel{},
		Own:          leaseSetOf(f.GetOwn(), now),
		InstalledSeq: f.GetInstalledSeq(),
		Draining:     f.GetDraining(),
		DrainUntil:   timeOfMS(f.GetDrainUntilMs()),
		Error:        f.GetError(),
	}
	if off := ClockOff(f); off != nil {
		ms := off.Milliseconds()
		v.ClockOffMS = &ms
	}
	if v.Own != nil {
		v.Own.Routers = 1
	}
	for _, l := range f.GetLeases() {
		var gateway i2p.Hash
		copy(gateway[:], l.GetGateway())
		v.Tunnels = append(v.Tunnels, ListedTunnel{
			Gateway: gateway.String(),
			Tunnel:  l.GetTunnelId(),
			Ends:    time.UnixMilli(l.GetEndMs()).UTC(),
			Listed:  listed[tunnelKey{gateway, l.GetTunnelId()}],
		})
	}
	return v
}

// timeOfMS converts a Unix time in milliseconds. It returns nil for 0.
func timeOfMS(ms int64) *time.Time {
	if ms == 0 {
		return nil
	}
	t := time.UnixMilli(ms).UTC()
	return &t
}
