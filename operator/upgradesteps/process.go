package upgradesteps

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/onelease/onelease/balancer/solo"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/internal/confine"
	"github.com/onelease/onelease/internal/release"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/balancerprocess"
	"github.com/onelease/onelease/machine/frontendprocess"
	"github.com/onelease/onelease/machine/routerprocess"
	"github.com/onelease/onelease/machine/samprocess"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/machine/sitestate"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/monitor/crashlog"
	"github.com/onelease/onelease/raftstate/ledger"
)

// A process is what the rules need to know of any role. Each list of strings has the subjects of a rule.
type process struct {
	dir       string
	admin     admin.Address
	zone      *time.Location
	inCluster bool
	secrets   []string
	services  []service // those in force

	maxFormat      []string
	directRouters  []string
	unmarkedKeys   []string
	misplacedKeys  []string
	catalogPlugins []string
	privateSites   []string
	fixedLeases    []string

	err error // the first failure to read the directory
}

// Find returns the steps for the file at path. config points to the role's configuration from that file, and may be
// invalid. zone is the machine's time zone.
//
// A process that has run this release needs none. Neither does a new one, unless its file was written for the previous release.
func Find(path string, config any, zone *time.Location) Report {
	p := &process{zone: zone}
	p.read(path, config)

	entries, err := os.ReadDir(p.dir)
	if errors.Is(err, fs.ErrPermission) {
		return Report{Err: fmt.Errorf("%w: run this command with sudo", err)}
	}
	isNew := p.dir != "" && len(entries) == 0 && !p.isOutdated()
	isUpgraded := p.dir != "" && crashlog.LastRelease(p.dir) == release.Number
	if isNew || isUpgraded {
		return Report{}
	}

	report := Report{Err: p.err}
	for _, r := range rules {
		if subjects := r.subjects(p); len(subjects) > 0 {
			report.Findings = append(report.Findings, Finding{r.Step, subjects})
		}
	}
	return report
}

// isOutdated reports whether the file has something that only the previous release accepts.
func (p *process) isOutdated() bool {
	return len(slices.Concat(p.maxFormat, p.directRouters, p.misplacedKeys, p.catalogPlugins)) > 0
}

func (p *process) read(path string, config any) {
	switch c := config.(type) {
	case *upprocess.Config:
		p.readUp(*c)
	case *backendprocess.Config:
		p.readBackend(c)
	case *balancerprocess.Config:
		p.readBalancer(path, c)
	case *frontendprocess.Config:
		p.dir = c.Dir
		p.admin = c.Address
		if r, ok := c.OwnRouter(); ok {
			p.addRouter("router "+c.Router, r, c.AllowDirect)
		}
	case *routerprocess.Config:
		p.dir = c.Dir
		p.admin = c.Address
		p.addRouter("the router", upprocess.OwnRouter{Edge: c.Edge, Network: c.Network}, c.AllowDirect)
	case *samprocess.Config:
		p.dir = c.Dir
		p.admin = c.Address
		if len(c.OwnRouters) > 0 {
			p.fixedLeases = []string{"the bridge's sessions"}
		}
	}
}

func (p *process) readUp(c upprocess.Config) {
	p.dir = c.Dir
	p.admin = c.Address
	p.inCluster = c.Cluster != ""
	for _, r := range c.OwnRouters {
		p.addRouter("router "+r.Name, r, c.AllowDirect)
	}
	for _, s := range c.AllSites() { // the file is refused even if a revision has replaced the site
		p.addCatalogPlugins("site "+s.Called()+": ", s.Services)
	}

	inForce, err := c.InForce()
	p.err = err
	p.secrets = inForce.Secrets()
	p.misplacedKeys = texts(inForce.MisplacedKeys())
	p.unmarkedKeys = texts(inForce.UnmarkableKeys())
	for _, s := range inForce.AllSites() {
		p.addServices("site "+s.Called()+": ", upprocess.SiteDir(c.Dir, s.Name), c.Plugins, s.Services)
	}
	p.findPrivateSites(inForce.AllSites())

	for _, s := range p.services {
		if s.Builtin == "sam" && len(c.OwnRouters) > 0 {
			p.fixedLeases = append(p.fixedLeases, s.subject())
		}
	}
}

func (p *process) readBackend(c *backendprocess.Config) {
	p.dir = c.Dir
	p.admin = c.Address
	p.inCluster = c.Dir != ""
	p.secrets = c.Secrets()
	p.addCatalogPlugins("", c.Services)
	p.addServices("", c.Dir, c.Plugins, c.Services)
	if len(c.OwnRouters) > 0 {
		p.fixedLeases = []string{"the backend's routers"}
	}
}

// readBalancer parses the file again, since the configuration has no field for the key max-format.
func (p *process) readBalancer(path string, c *balancerprocess.Config) {
	p.dir = c.Dir
	p.admin = c.Address
	p.inCluster = true
	p.findPrivateSites(nil)

	text, _ := userfile.Read(path, tomlconf.MaxFile, "configuration") // the check of the file reports errors
	table, _ := tomlconf.ParseLowerCase(string(userfile.Text(text)))
	if _, ok := table["max-format"]; ok {
		p.maxFormat = []string{"the balancer"}
	}
}

func (p *process) addRouter(subject string, r upprocess.OwnRouter, allowDirect bool) {
	isEmbeddedAndPublic := r.Access == "" && r.Network == ""
	config := router.Config{Edge: r.Edge, AllowDirect: allowDirect}
	if isEmbeddedAndPublic && config.CheckDirect() != nil {
		p.directRouters = append(p.directRouters, subject)
	}
}

func (p *process) addCatalogPlugins(prefix string, all []serviceset.Service) {
	for _, s := range all {
		if s.NamesCatalog() {
			p.catalogPlugins = append(p.catalogPlugins, prefix+"service "+s.Called())
		}
	}
}

func (p *process) addServices(prefix, siteDir, plugins string, all []serviceset.Service) {
	for _, s := range all {
		s.Name = s.Called()
		set := serviceset.Config{Services: []serviceset.Service{s}, Dir: siteDir, Plugins: plugins}
		p.services = append(p.services, service{Service: s, process: p, set: set, prefix: prefix})
	}
}

// findPrivateSites also asks the state, since a site stays private without its setting.
func (p *process) findPrivateSites(sites []upprocess.SiteConfig) {
	for _, s := range sites {
		isPrivate := s.Private != ""
		if !isPrivate && !p.inCluster && p.dir != "" {
			state, err := solo.Read(upprocess.SiteDir(p.dir, s.Name))
			isPrivate = err == nil && countPrivate(state) > 0 // a new site has no state
		}
		if isPrivate {
			p.privateSites = append(p.privateSites, "site "+s.Called())
		}
	}
	if !p.inCluster || p.dir == "" {
		return
	}

	state, err := sitestate.ReadCluster(p.dir)
	p.err = cmp.Or(p.err, err)
	if err == nil && countPrivate(state) > len(p.privateSites) {
		p.privateSites = append(p.privateSites, "each site of the cluster that has a b33 address")
	}
}

func countPrivate(state *ledger.State) (n int) {
	for _, d := range state.Destinations {
		if d.Private() {
			n++
		}
	}
	return n
}

// isForOtherUser reports whether another user than the caller runs the process.
func (p *process) isForOtherUser() bool { return !confine.IsOwn(p.dir) }

// confinedPlugins returns the plugins that cannot be confined, and those that lose the network at the restart.
func (p *process) confinedPlugins() (subjects []string) {
	for _, s := range p.services {
		err := s.set.CheckConfinement(p.secrets, p.isForOtherUser())
		switch {
		case err != nil:
			subjects = append(subjects, s.prefix+err.Error()) // it names the service
		case s.IsOffline() && !s.Deployed:
			subjects = append(subjects, s.subject()+" loses the network")
		}
	}
	return subjects
}

// openAdmin returns the admin address if it has needed no token.
func (p *process) openAdmin() []string {
	isTCP := p.admin.Admin != "" && serviceset.SocketOf(p.admin.Admin) == ""
	if isTCP && p.admin.AdminTokenFile == "" {
		return []string{"admin " + p.admin.Admin}
	}
	return nil
}

func texts(errs []error) (all []string) {
	for _, err := range errs {
		all = append(all, err.Error())
	}
	return all
}
