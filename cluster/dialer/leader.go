package dialer

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/onelease/onelease/internal/retry"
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

// A LeaderSearch is the loop in which a node follows the leading balancer. It cycles through the
// balancers from a random starting point, and follows redirects. Each protocol runs it with its own
// connection and delays, so that a slow request never delays a failover:
//
//	search := dialer.LeaderSearch{Dialer: d, Balancers: balancers, MinDelay: minDelay}
//	search.Run(ctx, func(balancer string) dialer.Attempt {
//		leader, led, err := attach(ctx, balancer) // returns when the balancer is not, or no longer, the leader
//		return dialer.Attempt{Redirect: leader, Led: led, Err: err, MaxDelay: maxDelay}
//	})
type LeaderSearch struct {
	Dialer    Dialer
	Balancers []string // must not be empty
	First     string   // if set, the balancer to try first
	// Discover, if set, returns more balancers to try. It is called before each attempt, so that a
	// search finds the balancers that joined the cluster after it began.
	Discover func() []string
	// MinDelay is the first delay between two attempts. It doubles up to Attempt.MaxDelay.
	MinDelay time.Duration
	// Failed, if set, is called after each attempt, unless that is the last or its redirect is followed.
	Failed func(balancer string, err error)
}

// An Attempt is the result of talking to one balancer.
type Attempt struct {
	Redirect string // the leader that the balancer named, if any
	Led      bool   // the balancer was the leader, and has been lost
	Hung     bool   // the balancer did not respond, so the others are tried first
	Done     bool   // the search is over
	Err      error
	// MaxDelay bounds the delay before the next attempt. Delay, if set, replaces that delay.
	MaxDelay, Delay time.Duration
}

// Run calls try for one balancer after another, until it returns Done or ctx is canceled.
func (s LeaderSearch) Run(ctx context.Context, try func(balancer string) Attempt) {
	c := newCursor(s)
	for ctx.Err() == nil {
		balancer := c.next()
		start := time.Now()
		a := try(balancer)
		switch {
		case a.Done || ctx.Err() != nil:
			return
		case a.Led:
			c.lose(balancer, time.Since(start))
		case a.Hung:
			c.lose(balancer, 0)
		}
		if a.Redirect != "" {
			a.Err = c.follow(a.Redirect)
			if a.Err == nil {
				continue
			}
		}
		if s.Failed != nil {
			s.Failed(balancer, a.Err)
		}
		if a.Delay > 0 {
			retry.Pause(ctx, a.Delay)
		} else {
			c.pause(ctx, a.MaxDelay)
		}
	}
}

// A cursor is the state of a running LeaderSearch.
type cursor struct {
	LeaderSearch
	known     []string // configured and discovered
	index     int
	lost      string        // the most recently lost leader, which is tried last
	redirect  string        // the balancer to try next, after a redirect
	redirects int           // consecutive redirects
	skips     int           // remaining attempts that need no delay
	delay     time.Duration // the next delay
}

func newCursor(s LeaderSearch) *cursor {
	return &cursor{LeaderSearch: s, known: s.Balancers, redirect: s.First, index: rand.IntN(len(s.Balancers)), delay: s.MinDelay}
}

// next returns the address of the balancer to try next.
func (c *cursor) next() string {
	if leader := c.redirect; leader != "" {
		c.redirect = ""
		return leader
	}
	if c.Discover != nil {
		c.known = Union(c.Balancers, c.Discover())
	}
	c.redirects = 0
	c.index++
	if next := c.known[c.index%len(c.known)]; next != c.lost {
		return next
	}
	c.lost = "" // skip it only once
	c.index++
	return c.known[c.index%len(c.known)]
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

// follow records a redirect, so that the next call to next returns leader. If the redirect cannot
// be followed, it returns an error that matches ErrNoLeader.
func (c *cursor) follow(leader string) error {
	switch {
	case !c.Dialer.Reaches(leader):
		return fmt.Errorf("%w: redirected to %s, which is not a loopback address: set TLS", ErrNoLeader, leader)
	case c.redirects == maxRedirects:
		return fmt.Errorf("%w: too many redirects between balancers", ErrNoLeader)
	}
	c.redirects++
	c.redirect = leader
	return nil
}

// lose records the loss of a leader that was connected for the given uptime. The other balancers
// are then tried immediately, since they may know the next leader: if the old leader vanished
// without closing the connection, seconds have already passed.
func (c *cursor) lose(leader string, uptime time.Duration) {
	c.lost = leader
	if uptime > minUptime {
		c.delay = c.MinDelay
		c.skips = len(c.known)
	}
}

// pause waits before the next attempt. The delay doubles each time, up to maxDelay. There is no
// delay for the first attempts after a leader was lost.
func (c *cursor) pause(ctx context.Context, maxDelay time.Duration) {
	if c.skips > 0 {
		c.skips--
		return
	}
	retry.Pause(ctx, c.delay)
	c.delay = min(2*c.delay, maxDelay)
}
