// Package protections tests the table in sitestate's DESIGN.md, on "onelease up" processes behind simulated
// edges and in virtual time. The rows of "onelease setup" are in operator/setup.
package protections

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/test/testkit"
)

var abuser = i2p.Hash{2}

// startSite starts the site wiki, with the clients alice and bob. machine is empty without a cluster.
func (w *world) startSite(machine string) *place {
	p := w.newPlace("wiki")
	p.machine = machine
	p.site = w.firstClients()
	if machine != "" {
		p.site += "\none-at-a-time = ['east']"
	}
	return p.apply(p.start)
}

func (w *world) firstClients() string {
	return fmt.Sprintf("private = 'psk'\nclients = %q", w.clientsFile)
}

// protect gives the site the protections that no file records.
func (p *place) protect() *place {
	p.clients(privacy.Change{Revoke: "bob"})
	p.clients(privacy.Change{Add: &privacy.Client{Name: "carol", Key: blind.NewKey()}})
	p.block(abuser)
	if p.machine != "" {
		gone := p.invited("gone")
		gone.apply(gone.start)
		testkit.Must(p.leader().Nodes().RemoveMachine(p.Context(), &nodepb.RemoveMachineRequest{Name: "gone"}))
		gone.stop()
	}
	return p
}

// arrive is apply for a site with a new name or place, and checks the column "access list": a file that
// has forgotten the list is refused.
func (p *place) arrive(step func() error) *place {
	p.Helper()
	list := p.service
	p.service = ""
	p.wantError(step(), "allow = []")
	p.service = list
	return p.apply(step)
}

func (p *place) move() *place { return p.arrive(p.start) }

// renamed gives the site a new name, in a file that does not mention its other protections.
func (p *place) renamed(name string) *place {
	p.name = name
	p.site = ""
	return p
}

func (p *place) converted() *place {
	p.machine = "east"
	return p
}

// A path takes a site that has just started to a new name or place, and calls protect on the way.
type path func(*place) *place

var singlePaths = map[string]path{
	"rename": func(p *place) *place { return p.protect().renamed("team").move() },
	"rename and back": func(p *place) *place {
		return p.renamed("team").move().protect().renamed("wiki").move()
	},
	"rename by reloads": func(p *place) *place {
		p.protect().renamed("").apply(p.reload)
		return p.renamed("team").arrive(p.reload)
	},
	"table to main site": func(p *place) *place { return p.protect().renamed(upprocess.MainSite).move() },
	"main site to table": func(p *place) *place {
		return p.renamed(upprocess.MainSite).move().protect().renamed("team").move()
	},
	"replaces":            func(p *place) *place { return p.protect().successor("wiki").move() },
	"replaces and rename": func(p *place) *place { return p.protect().successor("team").move() },
	"replaces a stopped site": func(p *place) *place {
		p.protect().stop()
		return p.successor(upprocess.MainSite).move()
	},
	"changed during replaces": func(p *place) *place {
		next := p.successor("wiki")
		testkit.Check(p, next.start())
		p.protect()
		time.Sleep(2 * time.Second)
		return next.awaitReady()
	},
	"replaced site starts again": func(p *place) *place {
		p.successor("wiki").move().protect().stop()
		return p.apply(p.start)
	},
	"key file":              func(p *place) *place { return p.protect().byKeyFile().move() },
	"conversion":            func(p *place) *place { return p.protect().renamed("wiki").converted().apply(p.start) },
	"conversion and rename": func(p *place) *place { return p.protect().renamed("team").converted().move() },
	"added after the conversion": func(p *place) *place {
		p.protect().renamed("").converted().apply(p.start)
		return p.renamed("wiki").apply(p.start)
	},
	"key file into a cluster": func(p *place) *place {
		next := p.protect().byKeyFile().renamed("").converted()
		return next.apply(next.start).renamed("team").arrive(next.reload)
	},
	"key file out of a cluster": func(p *place) *place {
		return p.converted().apply(p.start).protect().byKeyFile().move()
	},
	"restore": func(p *place) *place { return p.protect().restored().move() },
}

var clusterPaths = map[string]path{
	"rename": func(p *place) *place {
		p.wantError(p.protect().renamed("team").start(), "use that name")
		p.renamed("").apply(p.start)
		testkit.Must(p.leader().RemoveDestination(p.Context(), &clusterpb.RemoveDestinationRequest{Destination: "wiki"}))
		return p.renamed("team").move()
	},
	"join":    func(p *place) *place { return p.protect().invited("west").move() },
	"restore": func(p *place) *place { return p.protect().restored().move() },
	"restore of an older backup": func(p *place) *place {
		backup := p.backup()
		testkit.Must(p.protect().leader().RestoreFrom(p.Context(), backup))
		return p.renamed("wiki").apply(p.start)
	},
}

// A protection returns what is wrong, or "".
type protection struct {
	name        string
	clusterOnly bool
	check       func(*place) string
}

func unless(ok bool, format string, args ...any) string {
	if ok {
		return ""
	}
	return fmt.Sprintf(format, args...)
}

var protections = []protection{
	{"privacy", false, func(p *place) string {
		isPublished := p.network.Lookup(p.keys.Destination.Hash()) != nil
		address := p.running().Address()
		return unless(blind.IsAddress(address) && !isPublished, "address = %s, plain LeaseSet = %t; want a b33 address and none", address, isPublished)
	}},
	{"clients", false, func(p *place) string {
		got := p.clients(privacy.Change{}).GetClients()
		return unless(slices.Equal(got, []string{"alice", "carol"}), "got %q, want alice and carol", got)
	}},
	{"blocks", false, func(p *place) string {
		got := testkit.Must(backendprocess.AskVisitors(p.Context(), p.process.Control(), backendprocess.VisitorRequest{Site: p.name}))[0].Blocked
		return unless(len(got) == 1 && got[0].Visitor == abuser.Base32(), "got %v, want %s", got, abuser.Base32())
	}},
	{"one-at-a-time", true, func(p *place) string {
		got := p.node().Store().State().Destination(p.keys.Destination.Hash()).Choice
		return unless(slices.Equal(got.Machines, []string{"east"}) && got.Chosen == "east", "got %+v, want only east", got)
	}},
	{"removal", true, func(p *place) string {
		for _, record := range p.node().Store().State().Invites {
			if record.Name == "gone" && record.Expires == math.MaxUint32 {
				return ""
			}
		}
		return "the removed machine is not banned"
	}},
}

func (p *place) checkProtections(when string, fromCluster bool) {
	for _, protection := range protections {
		if protection.clusterOnly && !fromCluster {
			continue
		}
		if fault := protection.check(p); fault != "" {
			p.Errorf("%s %s: %s", protection.name, when, fault)
		}
	}
}

func testPaths(t *testing.T, machine string, paths map[string]path) {
	for name, follow := range paths {
		t.Run(name, func(t *testing.T) {
			run(t, func(w *world) {
				p := follow(w.startSite(machine))
				p.checkProtections("after the move", machine != "")

				p.site = w.firstClients()
				p.apply(p.start).checkProtections("after a restart with the first file of clients", machine != "")
			})
		})
	}
}

func TestProtectionsFollowASite(t *testing.T)      { testPaths(t, "", singlePaths) }
func TestProtectionsFollowInACluster(t *testing.T) { testPaths(t, "east", clusterPaths) }

func TestAccessListCanBeDropped(t *testing.T) {
	run(t, func(w *world) {
		p := w.startSite("")
		list := p.service

		p.service = "allow = []"
		p.renamed("team").apply(p.start)

		// An edit in place needs no confirmation, and a later move does not ask for the list.
		p.service = list
		p.apply(p.reload)
		p.service = ""
		p.apply(p.reload)
		p.renamed("wiki").apply(p.start)
	})
}

func TestSuccessorIsGone(t *testing.T) {
	run(t, func(w *world) {
		p := w.startSite("")
		next := p.successor("wiki").move()
		next.stop()
		testkit.Check(w, os.RemoveAll(next.dir))

		marker := filepath.Join(upprocess.SiteDir(p.dir, p.name), "replaced-by")
		w.wantError(p.start(), "delete "+marker)
		testkit.Check(w, os.Remove(marker))
		testkit.Check(w, p.start())
	})
}

func TestNameOfAnotherSite(t *testing.T) {
	run(t, func(w *world) {
		p := w.startSite("")
		p.renamed("").apply(p.start) // another Destination is the main site
		w.wantError(p.renamed(upprocess.MainSite).start(), "rename the directories")
	})
}

func TestExpiredBlocksOfAnotherSiteAreDropped(t *testing.T) {
	run(t, func(w *world) {
		p := w.startSite("east")
		_, first := p.process.Member()
		testkit.Check(w, first.BlockInCluster(w.Context(), i2p.Hash{3}, time.Second))
		testkit.Check(w, first.BlockInCluster(w.Context(), i2p.Hash{4}, time.Hour))
		time.Sleep(2 * time.Second)

		p.block(abuser)
		if got := p.node().Store().State().Destination(w.firstKeys.Destination.Hash()).Blocks; len(got) != 1 {
			w.Errorf("stored blocks of the other site = %v, want only the one that has not expired", got)
		}
	})
}
