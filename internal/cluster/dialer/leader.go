package dialer

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/onelease/onelease/internal/lib/retry"
)

// ErrNoLeader says that a balancer does not lead, and that no other one is known to.
var ErrNoLeader = errors.New("no balancer leads now")

const (
	// maxRedirects is how many redirects in a row are followed at once: balancers that have just
	// lost their leader may name each other.
	maxRedirects = 3
	// minUptime is how long a connection to a leader must have lasted for the others to be tried
	// without a pause. Without it a leader that ends each connection at once would cause endless
	// attempts.
	minUptime = time.Second
)

// A LeaderSearch says which balancer to try next until one leads. It goes through them again and
// again, from a random one on, and follows those that name the leader:
//
//	search := dialer.NewLeaderSearch(d, balancers, minPause)
//	for ctx.Err() == nil {
//		balancer := search.Next()
//		leader, err := attach(ctx, balancer) // ends when the balancer does not lead, or no longer
//		if leader != "" {
//			if err = search.Follow(leader); err == nil {
//				continue
//			}
//		}
//		log.Warn("not attached to a balancer", "balancer", balancer, "err", err)
//		search.Pause(ctx, maxPause)
//	}
type LeaderSearch struct {
	// Discover, if set, returns more balancers to try. Next calls it, so that a search finds those that
	// joined the cluster after it began.
	Discover func() []string

	dialer     Dialer
	configured []string
	balancers  []string // configured and discovered
	next       int
	lost       string // the leader that was lost last, to be tried last
	redirect   string // the balancer to try next, if another named it
	redirects  int    // in a row
	skips      int    // how many more tries need no pause
	minPause   time.Duration
	pause      time.Duration // the next one
}

// NewLeaderSearch returns a search among balancers, of which there must be one at least. d connects
// to them. The first pause between two tries is minPause.
func NewLeaderSearch(d Dialer, balancers []string, minPause time.Duration) *LeaderSearch {
	return &LeaderSearch{dialer: d, configured: balancers, balancers: balancers, next: rand.IntN(len(balancers)), minPause: minPause, pause: minPause}
}

// Next returns the address of the balancer to try next.
func (s *LeaderSearch) Next() string {
	if leader := s.redirect; leader != "" {
		s.redirect = ""
		return leader
	}
	if s.Discover != nil {
		s.balancers = Union(s.configured, s.Discover())
	}
	s.redirects = 0
	s.next++
	if next := s.balancers[s.next%len(s.balancers)]; next != s.lost {
		return next
	}
	s.lost = "" // once round
	s.next++
	return s.balancers[s.next%len(s.balancers)]
}

// Union returns known, followed by the addresses of more that it lacks.
func Union(known, more []string) []string {
	all := slices.Clone(known)
	for _, addr := range more {
		if !slices.Contains(all, addr) {
			all = append(all, addr)
		}
	}
	return all
}

// Follow has Next return the leader that a balancer named. After an ErrNoLeader it does not.
func (s *LeaderSearch) Follow(leader string) error {
	switch {
	case !s.dialer.Reaches(leader):
		return fmt.Errorf("%w: the balancer names %s, which is not on the loopback: set TLS", ErrNoLeader, leader)
	case s.redirects == maxRedirects:
		return fmt.Errorf("%w: the balancers name each other", ErrNoLeader)
	}
	s.redirects++
	s.redirect = leader
	return nil
}

// Lost notes that a leader is lost which was there for the given time. The others are tried at
// once, since they may know the next leader. If the old one vanished without closing the
// connection, seconds have passed already.
func (s *LeaderSearch) Lost(leader string, uptime time.Duration) {
	s.lost = leader
	if uptime > minUptime {
		s.pause, s.skips = s.minPause, len(s.balancers)
	}
}

// Pause waits before the next try: longer each time, up to longest, and not at all for the first
// tries after a leader was lost.
func (s *LeaderSearch) Pause(ctx context.Context, longest time.Duration) {
	if s.skips > 0 {
		s.skips--
		return
	}
	retry.Pause(ctx, s.pause)
	s.pause = min(2*s.pause, longest)
}
