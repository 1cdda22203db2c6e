package router

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/i2p/router/netdb"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/internal/syncs"
)

// The intervals and their jitter match i2pd.
const (
	publishDelay         = 10 * time.Second
	publishInterval      = 39 * time.Minute
	publishJitter        = 105 * time.Second
	publishRetryDelay    = 5 * time.Second
	maxPublishRetryDelay = 40 * time.Second
	infoLifetime         = 30 * time.Minute
	exploreInterval      = 55 * time.Second
	exploreJitter        = 170 * time.Second
	manyRouters          = 2500
	saveInterval         = 10 * time.Minute
	// A RouterInfo in use is looked up again at refreshAge.
	refreshAge = time.Hour
	// Nothing expires for expiryGrace after a start or an outage, while replacements are found,
	// unless the database is large.
	expiryGrace = time.Hour
)

// saveRetryInterval is the interval between attempts to save while the disk is full.
const saveRetryInterval = 30 * time.Second

// wait sleeps for d. It returns false if the router is closed first.
func (r *Router) wait(d time.Duration) bool { return retry.Sleep(r.ctx, d) }

// A trigger makes a periodic task run early.
type trigger chan struct{}

func newTrigger() trigger { return make(trigger, 1) }

func (t trigger) signal() {
	syncs.Signal(t)
}

// wait returns true on a signal, and false after d or when ctx is done.
func (t trigger) wait(ctx context.Context, d time.Duration) bool {
	select {
	case <-t:
		return true
	case <-time.After(d):
	case <-ctx.Done():
	}
	return false
}

// directRoute returns a route without tunnels. It is used for our RouterInfo, whose origin is not
// secret.
func (r *Router) directRoute() (netdb.Route, error) {
	return netdb.Route{
		Gateway:   r.Hash(),
		Send:      r.transport.Send,
		Reachable: r.transport.Reachable,
		Worked:    r.onlineSince,
	}, nil
}

// onlineSince reports whether the monitor has had time to notice a local outage at t, and has found none.
func (r *Router) onlineSince(t time.Time) bool {
	age := time.Since(t)
	return age > offlineTicks*monitorInterval && age < r.health.sinceOutage() && !r.health.has(ProblemOffline)
}

// publish keeps our RouterInfo current and in the netDB.
func (r *Router) publish() {
	for pause, failures := publishDelay, 0; ; {
		if r.publishNow.wait(r.ctx, pause); r.ctx.Err() != nil {
			return
		}
		if r.machine.Now().Sub(r.Info().Published) > infoLifetime {
			r.renewInfo() // signals publishNow
			continue
		}
		pause = publishRetryDelay + rand.N(publishRetryDelay)
		if r.health.has(ProblemOffline) {
			continue
		}
		_, err := r.client.Store(r.ctx, r.hash, i2p.StoreRouterInfo, i2np.StoredRouterInfo(r.Info()), r.directRoute)
		if err == nil {
			pause = publishInterval - r.machine.Now().Sub(r.Info().Published) + rand.N(publishJitter)
			failures = 0
			continue
		}
		pause = min(pause<<min(failures, 3), maxPublishRetryDelay)
		if failures++; failures == 1 && r.ctx.Err() == nil {
			r.log.Warn("cannot publish RouterInfo; retrying", "err", err)
		}
	}
}

// explore finds new routers and floodfills, more often while few are known.
func (r *Router) explore() {
	for {
		known, _ := r.db.Usable()
		pause := exploreInterval + rand.N(exploreJitter)
		lookups := 1
		if known < manyRouters {
			pause = (exploreInterval + rand.N(exploreInterval)) / 2
			lookups = min(max(1, 800/max(known, 1)), 9)
		}
		if r.exploreNow.wait(r.ctx, pause); r.ctx.Err() != nil {
			return
		}
		if _, err := r.explorer.DiscoverFloodfills(r.ctx, r.exploratory.route); err != nil {
			r.log.Debug("floodfill discovery failed", "err", err)
		}
		for range lookups {
			if _, err := r.explorer.Explore(r.ctx, r.exploratory.route); err != nil {
				r.log.Debug("netDB exploration failed", "err", err)
			}
		}
	}
}

// refresh looks up old RouterInfos of fast peers, whose addresses and congestion flags may have
// changed. It spaces the lookups, so that they do not show the fast tier as a group.
func (r *Router) refresh() {
	for r.wait(exploreInterval/2 + rand.N(exploreInterval)) {
		fast := r.peers.Fast()
		for _, i := range rand.Perm(len(fast)) {
			if ri := r.db.Get(fast[i]); ri != nil && r.machine.Now().Sub(ri.Published) > refreshAge {
				if _, err := r.explorer.RefreshRouter(r.ctx, fast[i], r.exploratory.route); err != nil {
					r.log.Debug("cannot refresh a RouterInfo", "err", err)
				}
				break
			}
		}
	}
}

// housekeeping expires old RouterInfos and saves the caches.
func (r *Router) housekeeping() {
	due := time.Now().Add(saveInterval)
	for r.wait(saveRetryInterval) {
		if time.Now().Before(due) && !r.health.has(ProblemDisk) {
			continue
		}
		due = time.Now().Add(saveInterval + rand.N(saveInterval/10))
		if known, _ := r.db.Len(); known > 2*manyRouters || (r.health.sinceOutage() > expiryGrace && !r.health.has(ProblemOffline, ProblemClock)) {
			r.db.Expire()
		}
		if r.contacts != r.db {
			r.contacts.Expire()
		}
		_ = r.save() // reported as a Problem
	}
}
