package ssu2

import (
	"cmp"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/internal/traits"
	"github.com/onelease/onelease/internal/lru"
)

const (
	// A survey measures our external address and reachability. It dials surveyPeers routers in
	// different networks, and up to maxSurveyPeers if too few reply. It accepts the address that a
	// majority of them, and at least addressQuorum, report.
	surveyPeers    = 5
	maxSurveyPeers = 15
	addressQuorum  = 3

	// The first survey is delayed so that the router's first tunnels have priority. The delay is
	// longer with a fixed address, since nothing depends on the result. surveyInterval
	// approximately matches i2pd.
	fixedSurveyDelay = 45 * time.Second
	surveyDelay      = 2 * time.Second
	surveyInterval   = 68 * time.Minute
	surveyJitter     = 3 * time.Minute
	// Surveys are at least minSurveyPause apart. The pause doubles after each inconclusive survey,
	// but stays short while our address is unknown.
	minSurveyPause  = 10 * time.Second
	maxAddressPause = 40 * time.Second
	maxSurveyPause  = 10 * time.Minute
)

// A State is the result of peer tests.
type State int

// The states.
const (
	Untested   State = iota // no test has been conclusive at the current address
	Reachable               // unsolicited packets arrive
	Firewalled              // only replies to our packets arrive
)

func (s State) String() string { return [...]string{"untested", "reachable", "firewalled"}[s] }

// Reachability is what a Transport has measured for one family.
type Reachability struct {
	State State
	// External is the IP address that peers see, with the port of our socket. It is zero until enough
	// of them agree.
	External netip.AddrPort
	// Symmetric means that the NAT maps a different port for each peer. Firewalled peers then
	// cannot dial us.
	Symmetric   bool
	Introducers []Introducer
}

// A survey holds the state of the reachability measurement for one family.
type survey struct {
	Reachability
	mapped     netip.AddrPort // External with the port that most peers see
	stale      bool           // the address may have changed
	moving     bool           // peers in two networks have seen another address, and no vote has followed yet
	noMajority bool           // the last vote had no majority
	dissenter  netip.Prefix   // network of the last peer that reported a different address for us
	wake       signal
}

func (s *survey) invalidate() {
	s.stale = true
	s.dissenter = netip.Prefix{}
	s.wake.notify()
}

// Reachability returns the current results for a family.
func (t *Transport) Reachability(f Family) Reachability {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.surveys[f].Reachability
	r.Introducers = slices.Clone(r.Introducers)
	return r
}

// Moving reports whether peers have begun to observe an address that differs from the address in
// Reachability. It becomes false when the address has been measured again.
func (t *Transport) Moving() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.surveys[IPv4].moving || t.surveys[IPv6].moving
}

// endpoint returns our address for an introduction through bob, or zero.
func (t *Transport) endpoint(f Family, bob party) netip.AddrPort {
	if own := t.localAddress(f); own != nil && own.host.IsValid() {
		return own.host
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	// Bob's view is the most recent. He could make the introduction fail anyway, but once we know
	// our IP address he cannot make us sign another.
	known := t.surveys[f].mapped
	if bob.observed.IsValid() && FamilyOf(bob.observed) == f && (!known.IsValid() || sameSite(known, bob.observed)) {
		return bob.observed
	}
	return known
}

// observedLocked records the address at which a peer sees us. Any router can become a peer, so a
// report can trigger a survey but never changes the address directly.
func (t *Transport) observedLocked(peer, observed netip.AddrPort) {
	if known := t.surveys[FamilyOf(peer)].External; known.IsValid() && observed.IsValid() && observed.Addr() != known.Addr() {
		t.disagreeLocked(peer)
	}
}

func (t *Transport) disagreeLocked(peer netip.AddrPort) {
	if s, network := &t.surveys[FamilyOf(peer)], t.network(peer); s.dissenter.IsValid() && s.dissenter != network {
		s.moving = t.cfg.Fixed[FamilyOf(peer)] == netip.AddrPort{}
		s.invalidate()
	} else {
		s.dissenter = network
	}
}

// network returns the range within which peers do not count as independent.
func (t *Transport) network(a netip.AddrPort) netip.Prefix {
	if t.cfg.Private {
		return netip.PrefixFrom(a.Addr(), a.Addr().BitLen())
	}
	return traits.Network(a.Addr())
}

// surveyLoop keeps the Reachability of a family current.
func (t *Transport) surveyLoop(f Family) {
	s := &t.surveys[f]
	introducers := introducerSet{t: t, family: f}
	next := time.Now().Add(surveyDelay)
	pause := minSurveyPause
	if t.cfg.Fixed[f].IsValid() {
		next = time.Now().Add(fixedSurveyDelay)
	}
	earliest := next
	for {
		select {
		case <-t.ctx.Done():
			return
		case <-s.wake:
		case <-time.After(min(time.Until(next), introducerInterval)):
		}
		t.mu.Lock()
		if s.stale {
			next, pause = earliest, minSurveyPause
		}
		t.mu.Unlock()
		if !time.Now().Before(next) {
			located, tested := t.survey(f)
			wait := surveyInterval + rand.N(surveyJitter)
			switch {
			case tested:
				pause = minSurveyPause
			case located:
				wait, pause = pause+rand.N(pause/4), min(2*pause, maxSurveyPause)
			default:
				wait, pause = min(pause, maxAddressPause), min(2*pause, maxAddressPause)
			}
			earliest = time.Now().Add(minSurveyPause)
			next = time.Now().Add(wait)
		}
		introducers.update()
	}
}

// update changes the survey of a family, and calls Config.Changed if that had an effect.
func (t *Transport) update(f Family, change func(*survey)) {
	t.mu.Lock()
	s := &t.surveys[f]
	old := s.Reachability
	change(s)
	same := s.State == old.State && s.External == old.External && s.Symmetric == old.Symmetric && slices.Equal(s.Introducers, old.Introducers)
	t.mu.Unlock()
	if !same && t.ctx.Err() == nil {
		t.cfg.Changed()
	}
}

// A candidate is a router with an open port.
type candidate struct {
	info *i2p.RouterInfo
	addr *address
}

// candidates returns one suitable router per network. The order is random by network, so that
// running many identities in one network gains nothing.
func (t *Transport) candidates(f Family, suitable func(*address) bool) (candidates []candidate) {
	if t.localAddress(f) == nil {
		return nil
	}
	routers := t.cfg.Candidates()
	taken := map[netip.Prefix]bool{}
	for _, i := range rand.Perm(len(routers)) {
		if a := addressOf(routers[i], f); a != nil && suitable(a) && t.usable(a.host) && !taken[t.network(a.host)] && routers[i].Hash() != t.hash {
			candidates = append(candidates, candidate{routers[i], a})
			taken[t.network(a.host)] = true
		}
	}
	rand.Shuffle(len(candidates), func(i, j int) { candidates[i], candidates[j] = candidates[j], candidates[i] })
	return candidates
}

// redial performs a handshake even if there is a session, and returns our address as the peer
// observes it.
func (t *Transport) redial(c candidate) netip.AddrPort {
	t.mu.Lock()
	a, err := t.attemptLocked(c.info, []*address{c.addr})
	t.mu.Unlock()
	if err != nil {
		return netip.AddrPort{}
	}
	<-a.done
	return a.observed
}

// survey determines our address if necessary, and has it tested.
func (t *Transport) survey(f Family) (located, tested bool) {
	candidates := t.candidates(f, func(a *address) bool { return a.offersTests })
	candidates = candidates[:min(len(candidates), maxSurveyPeers)]
	defer t.closeUnused(candidates, time.Now())
	testers := candidates[:min(len(candidates), surveyPeers)]
	t.mu.Lock()
	s := &t.surveys[f]
	// A configured address needs no vote, and neither does one that the last survey agreed on. The
	// handshakes for the tests reveal when it has changed.
	located = t.cfg.Fixed[f].IsValid() || (s.External.IsValid() && !s.stale && !s.noMajority)
	s.stale = false
	t.mu.Unlock()
	if !located {
		if testers, located = t.locate(f, candidates); !located {
			return false, false
		}
	}

	localAddr := cmp.Or(t.cfg.Fixed[f], t.Reachability(f).External)
	var count [Firewalled + 1]int
	for _, state := range mapConcurrently(testers, func(c candidate) State {
		if bob, err := t.connect(t.ctx, c.info, []*address{c.addr}); err == nil && FamilyOf(bob.remote) == f {
			return t.test(bob, localAddr)
		}
		return Untested
	}) {
		count[state]++
	}
	// A tester can fake a firewall by sending nothing, but cannot fake getting through one.
	state := Reachable
	if count[Reachable] < 2 && count[Reachable] <= count[Firewalled] {
		if state = Firewalled; count[Firewalled] < 2 {
			return true, false
		}
	}
	t.update(f, func(s *survey) { s.State = state })
	return true, true
}

// closeUnused closes the unused sessions that a survey has opened. Otherwise, if this router
// crashed, its peers would prefer those dead sessions to new NTCP2 sessions until they time out.
func (t *Transport) closeUnused(all []candidate, start time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range all {
		if p := t.peers[c.info.Hash()]; p != nil && !p.used && !p.current.incoming && !p.current.createdAt.Before(start) {
			p.current.close(reasonIdle, errIdle)
		}
	}
}

// locate asks routers for our external address. It returns the routers that replied, and reports
// whether they agree.
func (t *Transport) locate(f Family, all []candidate) (responders []candidate, agreed bool) {
	defer func() { // after Config.Changed has published the result
		t.mu.Lock()
		defer t.mu.Unlock()
		t.surveys[f].moving = false
	}()
	var ips []netip.Addr
	var endpoints []netip.AddrPort
	for batch := range slices.Chunk(all, surveyPeers) {
		for i, observed := range mapConcurrently(batch, t.redial) {
			if t.usable(observed) && FamilyOf(observed) == f {
				responders = append(responders, batch[i])
				ips = append(ips, observed.Addr())
				endpoints = append(endpoints, observed)
			}
		}
		ip, agreed := majority(ips)
		if !agreed {
			continue
		}
		external := netip.AddrPortFrom(ip, t.sockets[f].local.Port())
		mapped, stable := majority(endpoints)
		t.update(f, func(s *survey) {
			if s.External.IsValid() && s.External != external {
				s.State = Untested
				t.contacted = lru.Cache[netip.Addr, time.Time]{} // the pinholes were at the old address
			}
			s.External = external
			s.mapped = cmp.Or(mapped, external)
			s.Symmetric = !stable
			s.stale = false
			s.noMajority = false
			s.dissenter = netip.Prefix{}
		})
		return responders[:min(len(responders), surveyPeers)], true
	}
	t.update(f, func(s *survey) {
		s.State = Untested
		s.noMajority = true
	})
	return nil, false
}

// majority returns the value that has more than half of the votes, and at least addressQuorum.
func majority[T comparable](votes []T) (winner T, ok bool) {
	count := map[T]int{}
	for _, v := range votes {
		if count[v]++; count[v] >= max(addressQuorum, len(votes)/2+1) {
			return v, true
		}
	}
	return winner, false
}

// mapConcurrently calls f for all candidates concurrently, and returns the results.
func mapConcurrently[R any](all []candidate, f func(candidate) R) []R {
	results := make([]R, len(all))
	var running sync.WaitGroup
	for i, c := range all {
		running.Go(func() { results[i] = f(c) })
	}
	running.Wait()
	return results
}
