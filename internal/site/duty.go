package site

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/internal/cluster/nodepb"
	"github.com/onelease/onelease/internal/lib/nodename"
	"github.com/onelease/onelease/internal/lib/userfile"
	"github.com/onelease/onelease/internal/ownrouter/ctlwire"
)

// A cluster may take visitors from a backend in two ways: the operator drains it, or another one is
// chosen to serve alone.

const (
	// drainedFile exists in Cluster.Dir while the backend is drained. After a restart it would
	// otherwise take visitors until it has received the node list.
	drainedFile = "drained"
	// defaultDrainLimit applies if Spec.DrainLimit is 0.
	defaultDrainLimit = 5 * time.Minute
)

// CheckOneAtATime validates the setting one-at-a-time. Its errors continue a sentence that begins
// with the setting's name.
func CheckOneAtATime(names []string, ownRouters, hasShare bool) error {
	switch {
	case len(names) == 0:
		return nil
	case !ownRouters:
		return errors.New("is not supported over I2CP, where no single process assigns the visitors: run behind edges (see docs/edges.md)")
	case hasShare:
		return errors.New("cannot be combined with a weight or a standby: its order says which machine comes next")
	}
	for i, name := range names {
		if !nodename.Valid(name) || slices.Contains(names[:i], name) {
			return fmt.Errorf("lists %.80q: want the names of machines, each once, the preferred one first", name)
		}
	}
	return nil
}

// initDuty restricts a new Host until the leader has been heard.
func (s *Site) initDuty(host *backend.Host) {
	c := s.spec.Cluster
	if c == nil {
		return
	}
	host.SetDrained(userfile.Exists(filepath.Join(c.Dir, drainedFile)))
	if len(c.OneAtATime) > 0 {
		host.SetServeDeadline(time.Now())
	}
}

// startedHost is like Host, for callers that may run before the backends have started. It returns
// nil until then.
func (s *Site) startedHost() *backend.Host {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.host
}

// followDrains applies the drains of the node list, and resets the streams that outlast the limit.
func (s *Site) followDrains(ctx context.Context) {
	var drainedAt time.Time // zero unless streams are waiting for the limit
	for {
		var limit <-chan time.Time
		if !drainedAt.IsZero() {
			limit = time.After(cmp.Or(s.spec.DrainLimit, defaultDrainLimit) - time.Since(drainedAt))
		}
		select {
		case <-ctx.Done():
			return
		case <-limit:
			s.resetStreams("the drain limit has passed")
			drainedAt = time.Time{}
		case drained := <-s.drained:
			if drained == s.host.Duty().Drained {
				continue
			}
			s.log.Info("drain of this backend changed", "drained", drained)
			s.host.SetDrained(drained)
			s.storeDrained(drained)
			drainedAt = time.Time{}
			if drained {
				drainedAt = time.Now()
			}
		}
	}
}

func (s *Site) storeDrained(drained bool) {
	path := filepath.Join(s.spec.Cluster.Dir, drainedFile)
	err := os.RemoveAll(path)
	if drained {
		err = os.WriteFile(path, nil, 0o600)
	}
	if err != nil {
		s.log.Warn("cannot record the drain; after a restart it applies once the leader responds", "err", err)
	}
}

// startDuty starts to follow the drains of a Cluster.
func (s *Site) startDuty() error {
	if s.member != nil {
		s.upkeep.Go(func() { s.followDrains(s.upkeep.ctx) })
	}
	return nil
}

// addDuty adds the backend's health and the progress of its drain to its report.
func (s *Site) addDuty(r *nodepb.Report) {
	r.ObeysDrains = true
	host := s.startedHost()
	if host == nil {
		return
	}
	r.Problem = ctlwire.Text(host.Health())
	r.DrainDone = host.Drained() && !s.servesAlone()
}

// servesAlone reports whether the backend gets all visitors, whatever its weight.
func (s *Site) servesAlone() bool {
	o, ok := s.path.(*ownPath)
	if !ok {
		return false
	}
	own, _ := o.current()
	return own != nil && (o.cluster.sharing == nil || o.cluster.exclusive())
}

// exclusive reports whether only the owner serves, by a setting of this backend or of another.
func (c *candidate) exclusive() bool { return c.client.Status().Exclusive }

// serveUntil applies a permit.
func (c *candidate) serveUntil(t time.Time) {
	host := c.site.Host()
	wasChosen := host.Duty().Chosen
	host.SetServeDeadline(t)
	if chosen := host.Duty().Chosen; chosen != wasChosen {
		c.site.log.Info("choice of this backend changed", "chosen", chosen)
	}
}

// permitErr returns why an exclusive owner does not serve, or nil.
func (c *candidate) permitErr() error {
	status := c.client.Status()
	switch {
	case c.site.Host().Duty().Chosen:
		return nil
	case status.Err != nil:
		return errors.New("one machine serves at a time, and no leader confirms that it is still this one")
	case status.Site != nil && !status.Site.GetExclusive():
		return errors.New("one machine serves at a time, but the leader does not apply that setting: upgrade all machines")
	}
	return errors.New(cmp.Or(status.Site.GetUnreachable(), "one machine serves at a time, and this one has no permit from the leader"))
}

// countFailures returns the number of failures in the result of backend.Host.Health.
func countFailures(err error) uint32 {
	switch err := err.(type) {
	case nil:
		return 0
	case interface{ Unwrap() []error }:
		return uint32(len(err.Unwrap()))
	}
	return 1
}
