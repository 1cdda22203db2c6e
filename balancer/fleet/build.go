package fleet

import (
	"bytes"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/mimic"
	"github.com/onelease/onelease/i2p/router/hoporder"
	"github.com/onelease/onelease/internal/retry"
)

// The leader periodically surveys each router's fast tier and tunnel pools. With SelectHops it also
// keeps Create Tunnel requests pending, which the router carries out whenever it needs a tunnel.
// The hops of a tunnel are chosen only from the peers of the router that builds it, so that a
// hostile router cannot influence another router's hops.

const (
	surveyInterval = time.Minute
	// shortSurveyInterval applies while a router has no tunnels, or the leader selects hops.
	shortSurveyInterval = 4 * time.Second
	maxTier             = 256
	// openBuilds is the number of open build requests for each direction. Most builds fail on the
	// public network, so a router attempts several concurrently.
	openBuilds      = 6
	buildRetryDelay = 500 * time.Millisecond
	// maxGatewayFailures is the number of consecutive failed builds after which a gateway is
	// removed from the restricted gateway set (see Config.Gateways). At a build success rate of
	// 25%, a working gateway is removed by mistake for 0.3% of its tunnels.
	maxGatewayFailures = 20
)

// A survey holds the leader's information about a router's peers and tunnels.
type survey struct {
	nextSurvey                    time.Time
	tier                          []i2p.Hash
	inbound, outbound             []*controlpb.RouterReply_Tunnel
	gateways                      map[i2p.Hash]int // the restricted gateway set, with each gateway's consecutive failures
	buildsSucceeded, buildsFailed uint64
}

// surveyLocked starts a survey if one is due.
func (f *Fleet) surveyLocked(r *router) {
	c := r.conn
	isWanted := f.config.Survey || f.config.SelectHops
	if !isWanted || c == nil || !r.up() || time.Now().Before(r.nextSurvey) {
		return
	}

	r.nextSurvey = time.Now().Add(2 * requestTimeout)
	go func() {
		tier, _ := f.request(c.ctx, r, &controlpb.RouterRequest{Method: controlpb.RouterRequest_METHOD_GET_FAST_TIER})
		pools, _ := f.request(c.ctx, r, &controlpb.RouterRequest{Method: controlpb.RouterRequest_METHOD_GET_TUNNEL_POOL})

		f.mu.Lock()
		defer f.mu.Unlock()
		r.tier = ctlwire.ParseHashes(tier.GetPeers())
		r.inbound = pools.GetInbound()
		r.outbound = pools.GetOutbound()
		r.tier = slices.DeleteFunc(r.tier[:min(len(r.tier), maxTier)], f.isSiblingLocked)

		r.nextSurvey = time.Now().Add(surveyInterval)
		lacksTunnels := len(r.inbound) == 0 || len(r.outbound) == 0
		if f.config.SelectHops || lacksTunnels {
			r.nextSurvey = time.Now().Add(shortSurveyInterval)
		}

		if f.config.SelectHops && !c.buildersStarted {
			c.buildersStarted = true
			for i := range 2 * openBuilds {
				go f.keepBuilding(c, i < openBuilds)
			}
		}
	}()
}

func (f *Fleet) isSiblingLocked(peer i2p.Hash) bool {
	return slices.ContainsFunc(f.routers, func(r *router) bool { return bytes.Equal(r.hash, peer[:]) })
}

func (f *Fleet) keepBuilding(c *Router, inbound bool) {
	for ; c.ctx.Err() == nil; retry.Sleep(c.ctx, buildRetryDelay/2+rand.N(buildRetryDelay)) {
		f.mu.Lock()
		hops := f.selectHopsLocked(c.router, inbound)
		f.mu.Unlock()
		if hops == nil {
			continue
		}

		reply, err := f.request(c.ctx, c.router, &controlpb.RouterRequest{
			Method:  controlpb.RouterRequest_METHOD_CREATE_TUNNEL,
			Hops:    ctlwire.HashMessages(hops),
			Inbound: inbound,
		})
		if reply != nil && !reply.GetNotNeeded() {
			f.mu.Lock()
			c.router.countBuild(hops[0], inbound, err == nil)
			f.mu.Unlock()
		}
	}
}

func (s *survey) countBuild(firstHop i2p.Hash, inbound, ok bool) {
	failures, restricted := s.gateways[firstHop]
	if ok {
		s.buildsSucceeded++
		failures = 0
	} else {
		s.buildsFailed++
		failures++
	}

	switch {
	case !inbound || !restricted:
	case failures < maxGatewayFailures:
		s.gateways[firstHop] = failures
	default:
		delete(s.gateways, firstHop)
	}
}

// selectHopsLocked returns the hops of a tunnel in the order in which messages pass through them,
// or nil if the router's fast tier is too small. The router itself checks the hops against the
// rules that depend on their addresses.
func (f *Fleet) selectHopsLocked(r *router, inbound bool) []i2p.Hash {
	spec := ctlwire.ParseSpec(r.report.GetSpec())
	shortest, longest := spec.Outbound.Lengths()
	if inbound {
		shortest, longest = spec.Inbound.Lengths()
	}
	isValidSpec := 1 <= shortest && shortest <= longest && longest <= i2p.MaxTunnelLength
	if !r.up() || !isValidSpec {
		return nil
	}

	length := shortest + rand.IntN(longest-shortest+1)
	key := hoporder.NewKey(r.key, inbound)
	var hops []i2p.Hash // the far end first
	for position := length - 1; position >= 0; position-- {
		peers := candidates(r.tier, hops, key, position, length)
		isGateway := inbound && hops == nil
		if isGateway && f.config.Gateways > 0 {
			peers = f.gatewaysLocked(r, peers)
		} else if isGateway && length > 1 {
			if drawn := f.pool.gateways(r); len(drawn) > 0 {
				peers = drawn
			}
		}
		if len(peers) == 0 {
			return nil
		}
		hops = append(hops, peers[rand.IntN(len(peers))])
	}

	if !inbound {
		slices.Reverse(hops)
	}
	return hops
}

// candidates returns the unused peers that the hop ordering (see package hoporder) allows at the
// given position. If there are none, it returns all unused peers; only a router in a private
// network accepts such hops.
func candidates(tier, used []i2p.Hash, key hoporder.Key, position, length int) []i2p.Hash {
	unused := slices.DeleteFunc(slices.Clone(tier), func(peer i2p.Hash) bool { return slices.Contains(used, peer) })
	allowed := slices.DeleteFunc(slices.Clone(unused), func(peer i2p.Hash) bool { return !key.Allows(peer, position, length) })
	if len(allowed) > 0 {
		return allowed
	}
	return unused
}

// gatewaysLocked returns a router's share of the restricted gateway set. A new leader starts with
// the gateways that the router already uses, and adds random peers.
func (f *Fleet) gatewaysLocked(r *router, peers []i2p.Hash) []i2p.Hash {
	rand.Shuffle(len(peers), func(i, j int) { peers[i], peers[j] = peers[j], peers[i] })
	if r.gateways == nil {
		r.gateways = map[i2p.Hash]int{}
		for _, t := range r.inbound {
			if hops := ctlwire.ParseHashes(t.GetHops()); len(hops) > 0 {
				peers = slices.Insert(peers, 0, hops[0])
			}
		}
	}

	size := mimic.Share(f.config.Gateways, slices.Index(f.routers, r), max(len(f.routers), 1))
	for _, peer := range peers {
		if _, member := r.gateways[peer]; !member && len(r.gateways) < size {
			r.gateways[peer] = 0
		}
	}

	maps.DeleteFunc(r.gateways, func(peer i2p.Hash, _ int) bool { return len(r.gateways) > size || f.isSiblingLocked(peer) })
	return slices.Collect(maps.Keys(r.gateways))
}
