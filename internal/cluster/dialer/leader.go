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

// ErrNoLeader means that a balancer is not the leader and does not know the leader.
var ErrNoLeader = errors.New("no balancer leads now")

const (
	// maxRedirects is the number of consecutive redirects that are followed without a delay. The
	// limit is needed because balancers that have just lost their leader may redirect to each
	// other.
	maxRedirects = 3
	// minUptime is how long a connection to a leader must have lasted for the other balancers to be
	// tried without a delay. Otherwise a leader that closes each connection immediately would cause
	// a busy loop.
	minUptime = time.Second
)

// A LeaderSearch chooses which balancer to try next until one leads. It cycles through the
// balancers from a random starting point, and follows redirects to the leader:
//
//	search := dialer.NewLeaderSearch(d, balancers, minPause)
//	for ctx.Err() == nil {
//		balancer := search.Next()
//		leader, err := attach(ctx, balancer) // returns when the balancer is not, or no longer, the leader
//		if leader != "" {
//			if err = search.Follow(leader); err == nil {
//				continue
//			}
//		}
//		log.Warn("not attached to a balancer", "balancer", balancer, "err", err)
//		search.Pause(ctx, maxPause)
//	}
type LeaderSearch struct {
	// Discover, if set, returns more balancers to try. Next calls it, so that a search finds the
	// balancers that joined the cluster after it began.
	Discover func() []string

	dialer     Dialer
	configured []string
	balancers  []string // configured and discovered
	next       int
	lost       string // the most recently lost leader, which is tried last
	redirect   string // the balancer to try next, after a redirect
	redirects  int    // consecutive redirects
	skips      int    // remaining attempts that need no delay
	minPause   time.Duration
	pause      time.Duration // the next delay
}

// NewLeaderSearch returns a search among balancers, which must not be empty. d connects to them.
// The first delay between two attempts is minPause.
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
	s.lost = "" // skip it only once
	s.next++
	return s.balancers[s.next%len(s.balancers)]
}

// Union returns known, followed by the addresses in more that are not in known.
func Union(known, more []string) []string {
	all := slices.Clone(known)
	for _, addr := range more {
		if !slices.Contains(all, addr) {
			all = append(all, addr)
		}
	}
	return all
}

// Follow records a redirect, so that the next call to Next returns leader. If the redirect cannot
// be followed, it returns an error that matches ErrNoLeader.
func (s *LeaderSearch) Follow(leader string) error {
	switch {
	case !s.dialer.Reaches(leader):
		return fmt.Errorf("%w: redirected to %s, which is not a loopback address: set TLS", ErrNoLeader, leader)
	case s.redirects == maxRedirects:
		return fmt.Errorf("%w: too many redirects between balancers", ErrNoLeader)
	}
	s.redirects++
	s.redirect = leader
	return nil
}

// Lost records the loss of a leader that was connected for the given uptime. The other balancers
// are then tried immediately, since they may know the next leader: if the old leader vanished
// without closing the connection, seconds have already passed.
func (s *LeaderSearch) Lost(leader string, uptime time.Duration) {
	s.lost = leader
	if uptime > minUptime {
		s.pause, s.skips = s.minPause, len(s.balancers)
	}
}

// Pause waits before the next attempt. The delay doubles each time, up to maxDelay. There is no
// delay for the first attempts after a leader was lost.
func (s *LeaderSearch) Pause(ctx context.Context, maxDelay time.Duration) {
	if s.skips > 0 {
		s.skips--
		return
	}
	retry.Pause(ctx, s.pause)
	s.pause = min(2*s.pause, maxDelay)
}

// Poll calls poll for one balancer after another until ctx is canceled. The function talks to the
// balancer for as long as that leads. It returns the leader that the balancer names, if any, and
// whether the balancer was the leader.
func (s *LeaderSearch) Poll(ctx context.Context, maxDelay time.Duration, poll func(balancer string) (leader string, led bool)) {
	for ctx.Err() == nil {
		balancer, start := s.Next(), time.Now()
		leader, led := poll(balancer)
		if led {
			s.Lost(balancer, time.Since(start))
		}
		if leader == "" || s.Follow(leader) != nil {
			s.Pause(ctx, maxDelay)
		}
	}
}
