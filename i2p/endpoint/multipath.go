package endpoint

import (
	"math/rand/v2"
	"time"

	"github.com/onelease/onelease/i2p"
)

// maxPaths is the number of paths to a peer that can be in use. It equals streaming.MaxPaths.
const maxPaths = 4

// A Path is one of the numbered paths to a peer, each with its own router and tunnels. The
// Endpoint's own methods use path 0. See streaming.MultipathLink.
type Path struct {
	endpoint *Endpoint
	remote   i2p.Hash
	number   int
}

// Path returns path n to a peer. With Config.NoPathSelection, or if n is out of range, it returns
// path 0.
func (e *Endpoint) Path(remote i2p.Hash, n int) Path {
	if !e.selectPaths || n < 0 || n >= maxPaths {
		n = 0
	}
	return Path{e, remote, n}
}

// pathLocked returns path n. A path that was never opened gets a random course when it is used.
func (p *Peer) pathLocked(n int) *path {
	if n == 0 {
		return &p.path
	}
	if p.morePaths == nil {
		p.morePaths = new([maxPaths - 1]path)
	}
	return &p.morePaths[n-1]
}

// pathsLocked yields all paths.
func (p *Peer) pathsLocked(yield func(*path) bool) {
	if !yield(&p.path) || p.morePaths == nil {
		return
	}
	for i := range p.morePaths {
		if !yield(&p.morePaths[i]) {
			return
		}
	}
}

// Open moves the path to a course that probes have just tested, and reports whether it has one.
// Otherwise it starts a search, if the peer's allowance permits.
func (path Path) Open() bool {
	p := path.endpoint.peer(path.remote)
	if p == nil || !path.endpoint.selectPaths {
		return false
	}
	now := time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	target := p.pathLocked(path.number)
	if target.opened && now.Sub(target.changedAt) < foundLifetime {
		return true
	}
	// A second path through a busy router would only take bandwidth from other peers.
	found, ok := p.search.take(now, func(r result) bool {
		_, used := r.link.load.utilisation(now)
		return used < fullLoad
	})
	if !ok {
		p.searchLocked(now)
		return false
	}
	target.moveTo(found, now)
	target.opened = true
	target.selection = nil
	return true
}

// coursesLocked returns the courses of the paths that are in use.
func (p *Peer) coursesLocked(now time.Time) (used []course) {
	for path := range p.pathsLocked {
		if path.link != nil && (path.opened || now.Sub(path.sentAt) < exchangeGap) {
			used = append(used, path.course)
		}
	}
	return used
}

// disjointCourseLocked returns a new course that shares its router and its lease with as few of the
// used courses as possible.
func (p *Peer) disjointCourseLocked(used []course, now time.Time) (_ course, ok bool) {
	ls := p.session.LeaseSet()
	if ls == nil {
		return course{}, false
	}
	c := course{flow: rand.Uint64() | 1}
	c.link = p.endpoint.pickRouterBy(now, func(l *Link) int {
		return rank(l)*(len(used)+1) + countFunc(used, func(u course) bool { return u.link == l })
	})
	fewest := len(used) + 1
	for _, i := range rand.Perm(len(ls.Leases)) {
		lease := ls.Leases[i]
		if n := countFunc(used, func(u course) bool { return u.lease.Gateway == lease.Gateway }); n < fewest && lease.End.Sub(now) > foundLifetime+leaseMargin {
			c.lease, fewest = lease, n
		}
	}
	return c, c.link != nil && fewest <= len(used)
}

func countFunc[T any](all []T, match func(T) bool) (n int) {
	for _, v := range all {
		if match(v) {
			n++
		}
	}
	return n
}
