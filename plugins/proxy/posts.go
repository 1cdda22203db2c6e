package proxy

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/lru"
)

// The default periods of the limits on POST requests, as in Java I2P (I2PTunnelHTTPServer.java).
const (
	defaultPostWindow   = backend.Duration(5 * time.Minute)
	defaultPostBan      = backend.Duration(20 * time.Minute)
	defaultTotalPostBan = backend.Duration(10 * time.Minute)
)

// maxPosters is the number of recent visitors whose POST requests are guaranteed to be remembered.
const maxPosters = 8192

// checkPosts validates the limits on POST requests. The defaults must have been set.
func (s *Service) checkPosts() error {
	for _, d := range []backend.Duration{s.PostWindow, s.PostBan, s.TotalPostBan} {
		if err := d.Check(); err != nil {
			return fmt.Errorf("setting post-window, post-ban or total-post-ban: %w", err)
		}
	}
	switch {
	case s.MaxPosts < 0 || s.MaxTotalPosts < 0:
		return errors.New("setting max-posts or max-total-posts is negative: 0 is no limit")
	case s.MaxPosts == 0 && s.PostBan != defaultPostBan:
		return errors.New("setting post-ban has no effect without max-posts")
	case s.MaxTotalPosts == 0 && s.TotalPostBan != defaultTotalPostBan:
		return errors.New("setting total-post-ban has no effect without max-total-posts")
	case s.MaxPosts == 0 && s.MaxTotalPosts == 0 && s.PostWindow != defaultPostWindow:
		return errors.New("setting post-window has no effect without max-posts or max-total-posts")
	}
	return nil
}

// A postLimiter limits the POST requests of each visitor, and of all together.
type postLimiter struct {
	mu       sync.Mutex
	total    postCount
	visitors lru.Cache[i2p.Hash, *postCount]
}

type postCount struct {
	count               int
	windowEnd, bannedTo time.Time
}

// admit counts a POST request, and returns the setting that refuses it, or "", and the end of that ban.
// A request that its visitor's limit refuses does not count towards the total.
func (l *postLimiter) admit(visitor i2p.Hash, s *Service) (refusedBy string, until time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	if s.MaxTotalPosts > 0 && now.Before(l.total.bannedTo) {
		return "max-total-posts", l.total.bannedTo
	}
	if s.MaxPosts > 0 && !l.countOfLocked(visitor).add(now, s.MaxPosts, s.PostWindow, s.PostBan) {
		return "max-posts", l.countOfLocked(visitor).bannedTo
	}
	if s.MaxTotalPosts > 0 && !l.total.add(now, s.MaxTotalPosts, s.PostWindow, s.TotalPostBan) {
		return "max-total-posts", l.total.bannedTo
	}
	return "", time.Time{}
}

func (l *postLimiter) countOfLocked(visitor i2p.Hash) *postCount {
	c, ok := l.visitors.Get(visitor)
	if !ok {
		c = new(postCount)
		l.visitors.Size = maxPosters
		l.visitors.Put(visitor, c)
	}
	return c
}

// add counts a request, and reports whether it is admitted. The first one beyond limit starts a ban.
func (c *postCount) add(now time.Time, limit int, window, ban backend.Duration) bool {
	if now.Before(c.bannedTo) {
		return false
	}
	if !now.Before(c.windowEnd) {
		c.count = 0
		c.windowEnd = now.Add(time.Duration(window))
	}
	c.count++
	if c.count > limit {
		*c = postCount{bannedTo: now.Add(time.Duration(ban))}
		return false
	}
	return true
}
