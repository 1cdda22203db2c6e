package upprocess

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/assembly/caretaker"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/i2p/sam/affinity"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/serviceset"
)

// ServingSettings determine when a machine of a cluster gets the visitors of one site. Sites do not
// inherit them, since they depend on the application.
type ServingSettings struct {
	OneAtATime    []string         `toml:"one-at-a-time" value:"name" example:"east,west,north" comment:"with cluster: name of each machine that may serve the site, the preferred first; only one does at a time"`
	FailoverDelay backend.Duration `toml:"failover-delay" value:"duration" example:"5m" comment:"with one-at-a-time: how long the chosen machine's application may fail, or its restart take, before another is chosen; at least 20s, and 0s is 1m"`
	Weight        int              `toml:"weight" default:"1" comment:"with cluster: this machine's relative share of the site's new visitors, up to 65535; 0 means 1"`
	Standby       bool             `toml:"standby" default:"false" comment:"with cluster: take the site's new visitors only while no other machine does"`

	ServeWithoutMajority bool `toml:"serve-without-majority" default:"false" comment:"with cluster: while there is no leader, the machine that owns the site keeps it up alone"`
}

// firstKey returns the key of a setting that is set, or "". The machineSiteKeys come last.
func (s *ServingSettings) firstKey() string {
	switch {
	case len(s.OneAtATime) > 0:
		return "one-at-a-time"
	case s.ServeWithoutMajority:
		return "serve-without-majority"
	case s.Standby:
		return "standby"
	case s.hasWeight():
		return "weight"
	}
	return ""
}

func (s *ServingSettings) hasWeight() bool { return cmp.Or(s.Weight, 1) != 1 }

func (s *ServingSettings) check(oneleaseRouters, isPrivate bool) error {
	if s.Weight < 0 || s.Weight > affinity.MaxWeight {
		return tomlconf.At(fmt.Errorf("--weight %d: want 1 to %d; see --standby", s.Weight, affinity.MaxWeight), "weight")
	}
	if err := assembly.CheckOneAtATime(s.OneAtATime, oneleaseRouters, s.hasWeight() || s.Standby); err != nil {
		return tomlconf.At(fmt.Errorf("--one-at-a-time %w", err), "one-at-a-time")
	}
	if err := assembly.CheckFailoverDelay(time.Duration(s.FailoverDelay), s.OneAtATime); err != nil {
		return tomlconf.At(fmt.Errorf("--failover-delay %w", err), "failover-delay")
	}
	switch {
	case !s.ServeWithoutMajority:
	case !oneleaseRouters:
		return refuseCaretaker(caretaker.ErrStockRouters)
	case len(s.OneAtATime) > 0:
		return refuseCaretaker(caretaker.ErrOneAtATime)
	case isPrivate:
		return refuseCaretaker(caretaker.ErrPrivate)
	}
	return nil
}

// withCaretakerOf returns s with next's serve-without-majority, unless that must wait for the end of one-at-a-time. A
// change then restarts the site in the trial, one machine at a time.
func (s ServingSettings) withCaretakerOf(next ServingSettings) ServingSettings {
	s.ServeWithoutMajority = next.ServeWithoutMajority && len(s.OneAtATime) == 0
	return s
}

func refuseCaretaker(reason error) error {
	return tomlconf.At(fmt.Errorf("--serve-without-majority is refused: %w", reason), "serve-without-majority")
}

// checkCaretaker refuses a revision that would combine serve-without-majority with the privacy of a running site.
// Privacy is not part of a trial, so no revert would follow the failure.
func (h *adopter) checkCaretaker(ctx context.Context, next SiteConfig) error {
	s := h.runningSite(next.Name)
	switch {
	case s == nil:
	case next.ServeWithoutMajority && h.authOf(s) != "":
		return refuseCaretaker(caretaker.ErrPrivate)
	case s.config().ServeWithoutMajority && next.Private != "":
		return errors.New("it cannot become private while it has serve-without-majority, since a machine without a majority " +
			"may lack the revocation of a client: first deploy a revision without that setting")
	}
	return nil
}

// warnOfRestart amends the advice of ErrRestart while this machine serves a site alone.
func (p *Process) warnOfRestart(err error) error {
	if errors.Is(err, ErrRestart) && p.machine != nil && len(roster.ServedAlone(p.machine.Node().Nodes())) > 0 {
		return fmt.Errorf("%w, but only once the cluster has a leader: this machine serves a site alone, which a restart would end", err)
	}
	return err
}

// checkServing validates the ServingSettings of all sites.
func (c *Config) checkServing() error {
	oneleaseRouters := len(c.OwnRouters) > 0
	key := c.firstKey()
	awaitsMainSite := c.FollowRevisions && slices.Contains(machineSiteKeys, key) // a revision decides the other keys
	if key != "" && len(c.Services) == 0 && !awaitsMainSite {
		return tomlconf.At(fmt.Errorf("--%s without a service: sites do not inherit it; move it into a [[site]]", key), key)
	}
	for i, s := range c.Sites {
		if err := s.ServingSettings.check(oneleaseRouters, s.Private != ""); err != nil {
			return inSite(err, i, s.Name)
		}
	}
	return c.ServingSettings.check(oneleaseRouters, c.Private != "")
}

// checkServingAlone refuses ServingSettings without a cluster, and replicate-data in one over I2CP. It is not part of Config.Check,
// because a file may be shared by machines that each get --cluster as a flag.
func (c *Config) checkServingAlone() error {
	for _, s := range c.sites() {
		if serviceset.Replicated(s.Services) >= 0 && c.Cluster != "" && !c.hasOneleaseRouters() {
			const format = "site %s: replicate-data is not supported over I2CP, where no single process assigns the visitors: run behind edges (see docs/edges.md)"
			return userfile.Mark(fmt.Errorf(format, s.Called()), ErrConfig)
		}
		if key := s.firstKey(); key != "" && c.Cluster == "" {
			err := fmt.Errorf("site %s: --%s requires --cluster: give the host:port at which other machines reach this one", cmp.Or(s.Name, MainSite), key)
			return userfile.Mark(err, ErrConfig)
		}
	}
	return nil
}
