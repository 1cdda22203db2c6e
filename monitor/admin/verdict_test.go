package admin

import (
	"slices"
	"strings"
	"testing"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/i2p/leaseplan"
)

// singleMachine returns the Snapshot of a machine without a cluster. plant adds the faults of each site.
func singleMachine(plant func(site string, part *Snapshot), sites ...string) *Snapshot {
	s := &Snapshot{Role: RoleUp}
	for _, name := range sites {
		part := new(Snapshot)
		part.SetSite(name, name+".b32.i2p")
		plant(name, part)
		s.JoinSite(either(name == "main", "", name), part)
	}
	return s
}

func failService(s *Snapshot, name string) {
	s.NeedService(name, "proxy", false, "", "the target does not answer")
}

func awaitNetDB(s *Snapshot) {
	s.NeedReachable(controlpb.Cause_CAUSE_UNCONFIRMED, leaseplan.ErrPending.Error())
}

func only(want string, plant func(*Snapshot)) func(string, *Snapshot) {
	return func(site string, part *Snapshot) {
		if want == site || want == "all" {
			plant(part)
		}
	}
}

func TestVerdictOfASingleMachine(t *testing.T) {
	loseRouter := func(s *Snapshot) {
		s.Advise("router a", false, "", "no session")
		s.Advise("all-frontends", false, "", "1 of 2 up")
		s.AddRouter("a", false)
		s.AddRouter("b", true)
	}
	for _, test := range []struct {
		site     string
		plant    func(*Snapshot)
		severity Severity
		want     string
	}{
		{"none", nil, Good, "All is well"},
		{"main", func(s *Snapshot) { failService(s, "web") }, Bad, "Not serving main: service web has a problem"},
		{"shop", func(s *Snapshot) { failService(s, "web") }, Bad, "Not serving shop: service web has a problem"},
		{"all", func(s *Snapshot) {
			s.NeedReachable(controlpb.Cause_CAUSE_ROUTERS, "no router responds; see the log")
			s.Need("leaseset", false, "", "none")
			s.Advise("netdb", false, "", "not found")
		}, Bad, "Not serving main, shop: no router responds"},
		{"shop", func(s *Snapshot) {
			failService(s, "ssh")
			s.NeedService("web", "site", true, "", "")
		}, Bad, "Serving only a part of shop: service ssh has a problem"},
		{"all", awaitNetDB, Warn, "Starting main, shop: the netDB has not confirmed the current LeaseSet yet"},
		{"shop", func(s *Snapshot) {
			awaitNetDB(s)
			failService(s, "web")
			failService(s, "api")
		}, Bad, "Not serving shop: services web, api have a problem"},
		{"all", loseRouter, Warn, "Serving, but 1 of 2 routers is down: a"},
		{"shop", func(s *Snapshot) {
			s.Advise("version notes", false, "", "rolled back")
			loseRouter(s)
			failService(s, "web")
		}, Bad, "Not serving shop: service web has a problem; 2 more faults"},
		{"shop", func(s *Snapshot) { s.Advise("overload", false, "", "") }, Warn, "Serving, but the site is overloaded (site shop)"},
		{"shop", func(s *Snapshot) {
			failService(s, "web")
			s.MarkPaused(controlpb.Cause_CAUSE_BACKUP, "service web")
		}, Warn, "Paused for a backup (site shop)"},
		{"shop", func(s *Snapshot) {
			s.Advise("replication", false, "", "")
			s.MarkPaused(controlpb.Cause_CAUSE_RELEASE, "replication")
		}, Good, "Serving; a release is in progress"},
	} {
		v := singleMachine(only(test.site, test.plant), "main", "shop").Verdict()
		if v.Headline != test.want || v.Severity != test.severity {
			t.Errorf("verdict = %s %q, want %s %q", v.Severity, v.Headline, test.severity, test.want)
		}
	}
}

func TestVerdictCountsSharedFaultsOnce(t *testing.T) {
	var shared Snapshot
	shared.Advise(ReloadCheck, false, "", "refused")
	s := singleMachine(only("shop", func(s *Snapshot) { s.Repeat(shared.Checks[0]) }), "main", "shop")
	s.JoinSite("", &shared)
	if got, want := s.Verdict().Headline, "Serving, but the last reload failed"; got != want {
		t.Errorf("headline = %q, want %q", got, want)
	}
}

func TestVerdictNamesSitesOnlyIfThatHelps(t *testing.T) {
	plant := only("all", func(s *Snapshot) { failService(s, "web") })
	for sites, want := range map[string]string{"main": "Not serving: ", "main a b c d": "Not serving 5 sites: "} {
		if got := singleMachine(plant, strings.Fields(sites)...).Verdict().Headline; got != want+"service web has a problem" {
			t.Errorf("headline for the sites %s = %q, want it to begin with %q", sites, got, want)
		}
	}
}

// A single role says "Not serving" only if it knows that no other node serves the visitors.
func TestVerdictOfRoles(t *testing.T) {
	for _, test := range []struct{ role, required, advisory, want string }{
		{RoleFrontend, "leaseset,router", "tunnels", "Not ready: its router is down"},
		{RoleBackend, "takeover", "", "Not ready: it could not take over"},
		{RoleBackend, "reachable", "", "Not serving: the reason"},
		{RoleBalancer, "keys", "", "Not working: it is locked"},
		{RoleBalancer, "leader", "majority", "The cluster has no majority"},
		{RoleBalancer, "", "voters", "Working, but the cluster has only two voters"},
		{RoleBalancer, "", "version notes", "Working, but plugin notes does not run its intended version"},
		{RoleBalancer, "", "new", "Working, but the check “new” fails"},
	} {
		s := &Snapshot{Role: test.role}
		isComma := func(r rune) bool { return r == ',' }
		for name := range strings.FieldsFuncSeq(test.required, isComma) {
			s.Need(name, false, "", "the reason")
		}
		for name := range strings.FieldsFuncSeq(test.advisory, isComma) {
			s.Advise(name, false, "", "the reason")
		}
		if got := s.Verdict().Headline; got != test.want {
			t.Errorf("headline of a %s = %q, want %q", test.role, got, test.want)
		}
	}
}

// A fault can stand alone, so it begins with neither a name nor a pronoun.
func TestFaultsBeginWithTheirSubject(t *testing.T) {
	for _, kind := range CheckKinds() {
		for _, name := range []string{kind, kind + " north.a"} {
			for _, advisory := range []bool{false, true} {
				s := healthy("main")
				s.check(name, false, advisory, "", "north has a reason")

				text := s.Verdict().Faults[0].Text
				if first, _, _ := strings.Cut(text, " "); first == "It" || first == "Its" || strings.HasPrefix(first, "North") {
					t.Errorf("fault of the check %s (advisory: %v) = %q, want it to begin with its subject", name, advisory, text)
				}
			}
		}
	}
}

func TestNoFailedCheckIsIgnored(t *testing.T) {
	for _, kind := range CheckKinds() {
		for _, name := range []string{kind, kind + " x"} {
			for _, advisory := range []bool{false, true} {
				plant := only("shop", func(s *Snapshot) { s.check(name, false, advisory, "", "the reason") })
				alone, member := singleMachine(plant, "main", "shop"), singleMachine(plant, "main", "shop")
				member.Cluster = &Cluster{Leader: "east", Sites: []Site{{Address: "shop.b32.i2p", State: SiteServing}}}

				for _, v := range []Verdict{alone.Verdict(), member.Verdict()} {
					hasReason := func(f Fault) bool { return strings.Contains(f.Text+strings.Join(f.Details, ""), "the reason") }
					if v.Severity == Good || !slices.ContainsFunc(v.Faults, hasReason) {
						t.Errorf("verdict with the failed check %s (advisory: %v) = %+v, want a fault with its reason", name, advisory, v)
					}
				}
			}
		}
	}
}
