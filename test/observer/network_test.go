package observer

import (
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit/netsim"
)

var epoch = time.Date(2027, 1, 1, 22, 0, 0, 0, time.UTC)

const (
	// warmup is how long a site runs before it is observed.
	warmup = 20 * time.Minute
	// downtime is how long a router takes to restart.
	downtime = 30 * time.Second
)

// A history holds the LeaseSets that a site stored at floodfills. A LeaseSet that was stored more
// than once appears more than once.
type history []*i2p.LeaseSet2

// A network holds the simulated peers and the observation period that all sites in a test share.
type network struct {
	config     netsim.Config
	start, end time.Time // observation period
	rng        *rand.Rand
	// hops are the peers that stock routers use for a site's tunnels: fast, reachable, not congested.
	hops, floodfills []*netsim.Peer
	byHash           map[i2p.Hash]*netsim.Peer
	// flawless makes modelled peers accept every tunnel and forward every message immediately.
	flawless bool
}

// newNetwork returns a network that is small, to save CPU time. The router models know all of its
// peers.
func newNetwork(duration time.Duration) *network { return newNetworkOf(1500, duration) }

func newNetworkOf(peers int, duration time.Duration) *network {
	n := &network{
		config: netsim.Config{Seed: 1, Routers: peers, Floodfills: min(peers*4/15, 2000)},
		start:  epoch.Add(warmup), end: epoch.Add(warmup + duration),
		rng: rand.New(rand.NewPCG(1, 2)), byHash: map[i2p.Hash]*netsim.Peer{},
	}
	for _, p := range netsim.Population(n.config, epoch, n.end.Add(crashWindow)) {
		n.byHash[p.Hash] = p
		if !strings.ContainsAny(p.Caps, "LUDEG") {
			n.hops = append(n.hops, p)
		}
		if strings.Contains(p.Caps, "f") {
			n.floodfills = append(n.floodfills, p)
		}
	}
	return n
}

// randDuration returns a random duration below d.
func (n *network) randDuration(d time.Duration) time.Duration {
	return time.Duration(n.rng.Int64N(int64(d)))
}

// pickPeer returns a random peer that is known and eligible at the given time.
func (n *network) pickPeer(peers []*netsim.Peer, eligible func(*netsim.Peer, time.Time) bool, at time.Time) *netsim.Peer {
	for {
		if p := peers[n.rng.IntN(len(peers))]; p.Known(at) && eligible(p, at) {
			return p
		}
	}
}

// A delivery tracks the arrival time and the loss of a modelled message as peers forward it.
type delivery struct {
	net  *network
	at   time.Time
	lost bool
}

func (t *delivery) forward(connect bool, peers ...*netsim.Peer) {
	if t.net.flawless {
		return
	}
	for _, p := range peers {
		delay, ok := p.Forward(t.net.rng, t.at, connect)
		t.at, t.lost = t.at.Add(delay), t.lost || !ok
	}
}

// requestBuild forwards a tunnel build request through hops, and returns the hops that reject it.
func (t *delivery) requestBuild(hops []*netsim.Peer) (rejecters []*netsim.Peer) {
	if t.net.flawless {
		return nil
	}
	t.forward(true, hops...)
	for _, p := range hops {
		accept, reply := p.Decide(t.net.rng)
		t.lost = t.lost || !reply
		if !accept {
			rejecters = append(rejecters, p)
		}
	}
	return rejecters
}

// newHeader returns the constant part of a modelled site's LeaseSets.
func (n *network) newHeader() i2p.LeaseSet2 {
	keys, err := i2p.GenerateKeys()
	if err != nil {
		panic(err)
	}
	header := i2p.LeaseSet2{Destination: keys.Destination, Signature: make([]byte, 64)}
	for _, keyType := range []i2p.CryptoType{i2p.CryptoMLKEM768, i2p.CryptoX25519} {
		key := make([]byte, 32)
		for i := range key {
			key[i] = byte(n.rng.Uint32())
		}
		key[31] &= 0x7f
		header.Keys = append(header.Keys, i2p.EncryptionKey{Type: keyType, Key: key})
	}
	return header
}

// newLeaseSet returns a copy of ls with the given publication time and the unexpired leases, newest
// first.
func newLeaseSet(ls i2p.LeaseSet2, published time.Time, leases []i2p.Lease) *i2p.LeaseSet2 {
	ls.Published = published.Truncate(time.Second)
	ls.Leases = slices.DeleteFunc(leases, func(l i2p.Lease) bool { return !l.End.After(ls.Published) })
	slices.SortStableFunc(ls.Leases, newestFirst)
	ls.Expires = ls.Published
	if len(ls.Leases) > 0 {
		ls.Expires = ls.Leases[0].End
	}
	return &ls
}

func newestFirst(a, b i2p.Lease) int { return b.End.Compare(a.End) }
