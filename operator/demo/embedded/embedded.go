// Package embedded is the network of simulated stock routers that "onelease demo" and "onelease simnet" run in their
// process. It wraps package simnet. Programs use it through test/embedded, whose comment describes it.
//
// This package is unsupported: any release may change, move or delete it.
package embedded

import (
	"cmp"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p/simnet"
)

// Config has the fields of test/embedded's Config, which describes them.
type Config struct {
	Members       int
	Profile       simnet.Profile
	Link          simnet.Link
	PublicProfile bool
	Seed          uint64
	Slow          bool
	Names         []string
	Logger        *slog.Logger
}

// firstTunnelDelay is the time that a Destination's first tunnels take to build.
const firstTunnelDelay = 800 * time.Millisecond

// A Network is a running network. Its simnet.Network supports inspection and fault injection:
// network.Router("member-1").Kill() simulates a power cut.
type Network struct {
	*simnet.Network
	profile       simnet.Profile
	publicProfile bool
	routers       []onelease.Router
	sites         sync.WaitGroup
	log           *slog.Logger
}

// Start starts a Network. Close it after the Destinations on it have stopped.
func Start(cfg Config) *Network {
	if cfg.Profile.Name == "" {
		cfg.Profile = simnet.I2PD258
	}
	sim := simnet.Config{Seed: cfg.Seed, Link: cfg.Link, Logger: cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))}
	if !cfg.Slow {
		sim.Tunnels.Opening = firstTunnelDelay
	}
	n := &Network{Network: simnet.New(sim), profile: cfg.Profile, publicProfile: cfg.PublicProfile, log: sim.Logger}
	for i := range cmp.Or(cfg.Members, 2) {
		n.add(onelease.Router{Name: fmt.Sprintf("member-%d", i+1), Member: true})
	}
	n.add(onelease.Router{Name: "publisher", Publisher: true})
	for _, host := range cfg.Names {
		n.addSite(host)
	}
	return n
}

// add adds a router with the name and roles of r.
func (n *Network) add(r onelease.Router) {
	// Destinations on the same router communicate through tunnels, like those on different routers.
	r.Dial = n.NewRouter(simnet.RouterConfig{Name: r.Name, Profile: n.profile, NoLoopback: true}).DialI2CP
	r.Addr, r.Simulated, r.DontPublish = r.Name, true, frontend.Normal // the address is for logs
	if n.profile.I2CP.DontPublishInverted {
		r.DontPublish = frontend.Inverted
	}
	n.routers = append(n.routers, r)
}

// Routers returns routers for onelease.Config.Routers. Several Destinations may share them.
func (n *Network) Routers() []onelease.Router { return append([]onelease.Router(nil), n.routers...) }
