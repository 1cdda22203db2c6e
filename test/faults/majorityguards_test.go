package faults

import (
	"context"
	"errors"
	"io"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/test/testkit"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// In these tests serve-without-majority must not act. The referee also checks that no key and nonce are used twice.

// longCut outlasts every LeaseSet.
const longCut = 15 * time.Minute

func (c *webCluster) expectNoSignatureSince(t time.Time) {
	c.t.Helper()
	if c.ServedAlone(c.site, t) {
		c.t.Errorf("a machine has signed for %s without a majority since %v", c.site.Name, t.UTC().Format(time.TimeOnly))
	}
}

func (c *webCluster) expectNoSignature() {
	c.t.Helper()
	c.expectNoSignatureSince(time.Time{})
}

// expectNoStoreFor checks that no plain LeaseSet reaches a floodfill in that time.
func (c *webCluster) expectNoStoreFor(duration time.Duration) {
	c.t.Helper()
	start := time.Now()
	time.Sleep(duration)
	if last := c.LastStore(c.site); last.After(start) {
		c.t.Errorf("%s was published at %v, want nothing since %v", c.site.Name, last.UTC().Format(time.TimeOnly), start.UTC().Format(time.TimeOnly))
	}
}

// unlistRouterOf drains the router of a machine, but not its backend.
func (c *webCluster) unlistRouterOf(m *mt.Machine) {
	testkit.Check(c.t, c.Command("drain the router of "+m.Name, func(ctx context.Context, conn *controlplane.Conn) error {
		_, err := conn.Drain(ctx, &clusterpb.DrainRequest{Frontend: m.Name + "." + m.File.Router, Fast: true})
		return err
	}))
	time.Sleep(i2p.MaxLeaseSetLife)
}

// readToEnd returns a channel that receives the result of reading r.
func readToEnd(r io.Reader) <-chan error {
	result := make(chan error, 1)
	go func() {
		_, err := io.Copy(io.Discard, r)
		result <- err
	}()
	return result
}

func isReset(err error) bool { return errors.Is(err, syscall.ECONNRESET) }

func TestOnlyTheLeaderSignsByDefault(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		c := &webCluster{w, t, w.NewSite(upprocess.MainSite)}
		w.StartCluster(3, c.site)
		lostLinks(w, nil, true)
		time.Sleep(5 * time.Second)
		c.expectNoStoreFor(longCut)
		w.Machines[0].AwaitStatus("with serve-without-majority, set beforehand")
	})
}

func TestOwnerBesideAMajoritySignsNothing(t *testing.T) {
	runOutliving(t, "the owner is cut off", 1, func(c *webCluster) {
		owner := c.Owner(c.site)
		lostLink(c.World, owner, true)
		owner.AwaitStatus("does not serve it alone: another machine has published the site")
		time.Sleep(2 * time.Minute)
		c.expectNoSignature()
	})
}

func TestCaretakerDoesNotAct(t *testing.T) {
	for seed, scene := range []struct {
		name string
		play func(c *webCluster, owner *mt.Machine)
	}{
		{"elections", func(c *webCluster, owner *mt.Machine) {
			for i := range 6 {
				leader := c.Machines[1+i%2]
				insist(c.World, leader.Name+" to lead", leader.Lead)
				disturb(c.World, killedProcess, 40*time.Second, leader)
				c.AwaitVoters(c.Machines...)
			}
		}},
		{"all links flap", func(c *webCluster, _ *mt.Machine) {
			for _, seconds := range []time.Duration{3, 15, 8, 15, 12, 5, 15, 15} {
				disturb(c.World, lostLinks, seconds*time.Second, nil)
				time.Sleep(6 * time.Second)
			}
		}},
		{"the owner is cut off from another leader", func(c *webCluster, owner *mt.Machine) {
			c.assign(victimRoles[1], 0)
			disturb(c.World, lostLink, longCut, owner)
		}},
		{"the owner hears nobody", func(c *webCluster, owner *mt.Machine) {
			c.LAN.Block("", owner.Name)
			time.Sleep(3 * time.Minute)
		}},
		{"the owner has no lease, and is cut off", func(c *webCluster, owner *mt.Machine) {
			c.assign(victimRoles[1], 0)
			time.Sleep(10 * time.Second)
			c.unlistRouterOf(owner)
			disturb(c.World, lostLink, 3*time.Minute, owner)
		}},
		{"the leading owner has no lease, and is cut off", func(c *webCluster, owner *mt.Machine) {
			c.unlistRouterOf(owner)
			disturb(c.World, lostLink, 3*time.Minute, owner)
		}},
		{"the owner's lookups fail", func(c *webCluster, owner *mt.Machine) {
			lostLink(c.World, owner, true)
			disturb(c.World, lostUplink, 90*time.Second, owner)
			time.Sleep(3 * time.Minute)
		}},
		{"the first lookups return the old LeaseSet", func(c *webCluster, owner *mt.Machine) {
			lostLink(c.World, owner, true)
			disturb(c.World, pausedEdge, 16*time.Second, c.Machines[1:]...)
			time.Sleep(3 * time.Minute)
		}},
		{"the successor is lost too", func(c *webCluster, owner *mt.Machine) {
			lostLink(c.World, owner, true)
			time.Sleep(time.Minute)
			killTogether(c.Machines[1:])
			time.Sleep(5 * time.Second) // a store may be on its way
			c.expectNoStoreFor(longCut)
		}},
		{"the owner is lost with the links", func(c *webCluster, owner *mt.Machine) {
			lostLinks(c.World, nil, true)
			owner.Kill()
			time.Sleep(3 * time.Minute)
		}},
		{"the owner has restarted", func(c *webCluster, owner *mt.Machine) {
			lostLinks(c.World, nil, true)
			disturb(c.World, killedProcess, time.Second, owner)
			time.Sleep(3 * time.Minute)
			owner.AwaitStatus("does not serve it alone: no leader has confirmed this process")
		}},
		{"the owner's clock is wrong", func(c *webCluster, owner *mt.Machine) {
			lostLinks(c.World, nil, true)
			disturb(c.World, wrongClock(3*time.Minute), 3*time.Minute, owner)
			c.LAN.Heal()
		}},
		{"the owner's clock has just jumped", func(c *webCluster, owner *mt.Machine) {
			owner.SetClock(45 * time.Second)
			time.Sleep(time.Second)
			disturb(c.World, lostLinks, 55*time.Second, nil)
		}},
		{"the LeaseSet has expired", func(c *webCluster, owner *mt.Machine) {
			lostLinks(c.World, nil, true)
			disturb(c.World, lostUplink, longCut, owner)
			c.expectNoStoreFor(3 * time.Minute)
			owner.AwaitStatus("only a leader may revive a site")
		}},
		{"another machine imposes one-at-a-time", func(c *webCluster, owner *mt.Machine) {
			m := c.Machines[2]
			*m.File.Table(c.site) = mt.Table{Site: c.site, Name: c.site.Name, OneAtATime: []string{"m1", "m2", "m3"}}
			testkit.Check(c.t, m.Restart())
			owner.AwaitStatus("serve-without-majority has no effect: the site has one-at-a-time")
			disturb(c.World, lostLinks, 2*time.Minute, nil)
		}},
	} {
		runOutliving(t, scene.name, uint64(seed), func(c *webCluster) {
			scene.play(c, c.Owner(c.site))
			c.expectNoSignature()
		})
	}
}

// A withdrawal is a way in which a majority takes a site out of the netDB, while its owner is away.
type withdrawal struct {
	name  string
	apply func(c *webCluster, away *mt.Machine)
}

var withdrawals = []withdrawal{
	{"retired", func(c *webCluster, away *mt.Machine) {
		awaitRemoval(c.World, away)
		for _, m := range c.Machines[1:] {
			m.File.Remove(c.site)
			testkit.Check(c.t, m.Reload())
		}
		insist(c.World, "the removal of the site", func() error { return c.RemoveDestination(c.site, true) })
	}},
	{"private", func(c *webCluster, _ *mt.Machine) {
		for _, m := range c.Machines[1:] {
			m.File.Table(c.site).ServeWithoutMajority = false
			testkit.Check(c.t, m.Restart())
			m.AwaitStatus("up is ready")
		}
		m := c.Machines[1]
		m.File.Table(c.site).Private = blind.PSK
		testkit.Check(c.t, m.Restart())
	}},
}

func TestWithdrawnSiteIsNeverPublished(t *testing.T) {
	for i, how := range withdrawals {
		for j, kind := range []trouble{cutOff, offline, paused} {
			for k, before := range []string{"", " after serving alone"} {
				if (i+j+k)%2 == 1 && !isSoak() {
					continue
				}
				t.Run(how.name+" while the owner is "+kind.name+before, func(t *testing.T) {
					t.Parallel()
					runWorld(t, func(t *testing.T, w *mt.World) { startWiki(t, w).withdrawWithoutOwner(how, kind, before != "") })
				})
			}
		}
	}
}

// startWiki starts a cluster whose second site has the setting. The first is private, since a cluster gets its first
// private site only while all machines are up.
func startWiki(t *testing.T, w *mt.World) *webCluster {
	first, wiki := w.NewSite(upprocess.MainSite), w.NewSite("wiki")
	first.Private = blind.PSK
	wiki.ServeWithoutMajority = true
	w.StartCluster(3, first, wiki)
	time.Sleep(time.Minute)
	return &webCluster{w, t, wiki}
}

// withdrawWithoutOwner checks that the owner publishes nothing afterwards, even when it reaches the network again.
func (c *webCluster) withdrawWithoutOwner(how withdrawal, kind trouble, wasAlone bool) {
	owner := c.Owner(c.site)
	if wasAlone {
		c.separateAll(owner)
		c.healAllBut(owner)
	}
	kind.disturb(c.World, owner, true)
	awaitNewVisitor(c.World, c.site, "m2", "m3")
	how.apply(c, owner)
	time.Sleep(30 * time.Second) // the site drains

	time.AfterFunc(longCut, func() {
		lostUplink(c.World, owner, false)
		pausedEdge(c.World, owner, false)
	})
	c.expectNoStoreFor(longCut + 3*time.Minute)
	if !wasAlone {
		c.expectNoSignature()
	}
}

// TestPrivateSuccessorEndsALoneOwner has a majority that never publishes a plain LeaseSet, since it did not serve the site.
func TestPrivateSuccessorEndsALoneOwner(t *testing.T) {
	runOutliving(t, "only the owner served the site", 1, func(c *webCluster) {
		owner, successor := c.Machines[0], c.Machines[1]
		other := c.NewSite("other")
		for _, m := range c.Machines[1:] {
			m.File.Remove(c.site)
			m.File.Add(other)
			testkit.Check(c.t, m.Reload())
		}
		time.Sleep(time.Minute)
		lostLink(c.World, owner, true)
		c.awaitAlone(owner)

		successor.File.Tables = append([]*mt.Table{{Site: c.site, Name: c.site.Name, Private: blind.PSK}}, successor.File.Tables...)
		testkit.Check(c.t, successor.Reload())
		owner.AwaitStatus("does not serve it alone: the site is private")
		c.expectNoStoreFor(longCut)
	})
}

func TestSettingAndPrivacyExcludeEachOther(t *testing.T) {
	runOutliving(t, "in either order", 1, func(c *webCluster) {
		m3 := c.Machines[2]
		table := m3.File.Table(c.site)
		table.ServeWithoutMajority = false
		table.Private = blind.PSK
		expectError(c.t, "a start with private", m3.Restart(), "serve-without-majority on m1, m2")

		for _, m := range c.Machines[:2] { // the error's remedy
			m.File.Table(c.site).ServeWithoutMajority = false
			testkit.Check(c.t, m.Restart())
			m.AwaitStatus("up is ready")
		}
		testkit.Check(c.t, m3.Start())
		m3.AwaitStatus("up is ready")

		m2 := c.Machines[1]
		m2.File.Table(c.site).ServeWithoutMajority = true
		if err := m2.Restart(); err == nil {
			m2.AwaitStatus("serve-without-majority has no effect: the site is private")
		} else if !strings.Contains(err.Error(), "serve-without-majority is refused: the site is private") {
			c.t.Errorf("a start with the setting returned %v, want a refusal with its reason", err)
		}
	})
}

// TestLateMajorityWins has a majority whose routers cannot publish until the owner serves alone.
func TestLateMajorityWins(t *testing.T) {
	runOutliving(t, "its edges pause", 1, func(c *webCluster) {
		owner := c.Owner(c.site)
		lostLink(c.World, owner, true)
		for _, m := range c.Machines[1:] {
			pausedEdge(c.World, m, true)
		}
		c.awaitAlone(owner)
		for _, m := range c.Machines[1:] {
			pausedEdge(c.World, m, false)
		}

		c.Await("the owner to yield", time.Minute, func() bool { return !owner.ServesAlone(c.site) })
		yieldedAt := time.Now()
		awaitNewVisitor(c.World, c.site, "m2", "m3")
		time.Sleep(longCut)
		c.expectNoSignatureSince(yieldedAt)
	})
}
