package routerprocess

import (
	"fmt"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/monitor/admin"
)

// A Status is the status of a router, in its JSON form. It names no other router, and no
// Destination.
type Status struct {
	Router     string     `json:"router"`  // its hash, for other routers' "sibling" setting
	Network    int        `json:"network"` // network ID; 2 is the public network
	Since      time.Time  `json:"since"`
	Published  *time.Time `json:"published"` // when it was published in the netDB; null if not yet
	Known      int        `json:"known"`     // routers
	Floodfills int        `json:"floodfills"`
	Fast       int        `json:"fast"` // routers that tunnels are built through
	Connected  int        `json:"connected"`
	Clients    int        `json:"clients"` // programs that use the router
	Inbound    int        `json:"inbound"` // tunnels of the router itself
	Outbound   int        `json:"outbound"`
	Carried    int        `json:"carried"` // transit tunnels
	// Load is the used fraction of the transit share, from 0 to 1.
	Load          float64 `json:"load"`
	BytesReceived uint64  `json:"bytes_received"`
	BytesSent     uint64  `json:"bytes_sent"`
	// ClockAhead is how many seconds the clocks of peers are ahead of this machine's.
	ClockAhead float64 `json:"clock_ahead"`

	Exposure     router.Exposure `json:"exposure"` // of its IP address
	SSU2         router.SSU2Mode `json:"ssu2"`
	Flags        string          `json:"flags"`        // of its RouterInfo
	Reachability []Reachability  `json:"reachability"` // empty unless SSU2 accepts sessions
	NTCP2Peers   int             `json:"ntcp2_peers"`
	SSU2Peers    int             `json:"ssu2_peers"`
	// RateIn, RateOut and their limit Bandwidth are in bytes per second.
	RateIn          int    `json:"rate_in"`
	RateOut         int    `json:"rate_out"`
	Bandwidth       int    `json:"bandwidth"`
	Builds          uint64 `json:"builds"` // of tunnels, since the start
	BuildsSucceeded uint64 `json:"builds_succeeded"`
}

// Reachability is the JSON form of router.Reachability.
type Reachability struct {
	Family      string `json:"family"`
	State       string `json:"state"` // untested, reachable or firewalled
	Port        uint16 `json:"port"`
	Symmetric   bool   `json:"symmetric"`
	Introducers int    `json:"introducers"`
}

func (p *Process) status(s router.Status) Status {
	published := s.Published.UTC()
	reachability := []Reachability{}
	for _, r := range s.Reachability {
		reachability = append(reachability, Reachability{r.Family.String(), r.State.String(), r.Port, r.Symmetric, r.Introducers})
	}
	return Status{
		Router:          i2p.Base64.EncodeToString(s.Hash[:]),
		Network:         s.Network,
		Since:           p.startTime.UTC(),
		Published:       &published,
		Known:           s.Known,
		Floodfills:      s.Floodfills,
		Fast:            s.Fast,
		Connected:       s.Connected,
		Clients:         p.clients.count(),
		Inbound:         s.Inbound,
		Outbound:        s.Outbound,
		Carried:         s.Tunnels.Transit,
		Load:            s.Tunnels.TransitLoad,
		BytesReceived:   s.Transport.BytesReceived,
		BytesSent:       s.Transport.BytesSent,
		ClockAhead:      s.ClockAhead.Seconds(),
		Exposure:        s.Exposure,
		SSU2:            s.SSU2,
		Flags:           s.Flags,
		Reachability:    reachability,
		NTCP2Peers:      s.NTCP2Peers,
		SSU2Peers:       s.SSU2Peers,
		RateIn:          s.RateIn,
		RateOut:         s.RateOut,
		Bandwidth:       s.Bandwidth,
		Builds:          totalBuilds(s.Builds),
		BuildsSucceeded: s.Builds.Succeeded,
	}
}

// Watch returns the router's checks, metrics and status.
func (p *Process) Watch() *admin.Snapshot {
	r := p.router.Status()
	s := p.status(r)
	snapshot := Health(r)
	snapshot.Status = s
	snapshot.Brief = fmt.Sprintf("%d clients, %d peers, %d transit tunnels", s.Clients, s.Connected, s.Carried)
	if r.Exposure == router.ExposureEdge {
		snapshot.Brief = fmt.Sprintf("%d clients, behind an edge", s.Clients)
	}
	admin.Measure(snapshot, "onelease_router_clients", s.Clients)
	admin.MeasureBy(snapshot, "onelease_router_dropped_total", p.server.Drops())
	return p.LastReload.AddTo(snapshot)
}
