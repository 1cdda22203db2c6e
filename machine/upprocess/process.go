// Package upprocess implements "onelease up", which runs one or more Destinations on shared routers in
// one process, configured by a file or by flags. Each Destination is a Node of package onelease,
// with its own balancer, state and services. With Config.Cluster it is instead a backend of the
// cluster that package clustermember runs. StartLinked runs such a machine for a program that links Onelease.
//
//	cfg := upprocess.Default()
//	cfg.Dir = "/var/lib/onelease/site-1"
//	cfg.Routers = []upprocess.Router{{Name: "a", Address: "127.0.0.1:7654"}}
//	cfg.Services = []serviceset.Service{{Builtin: "echo"}}
//	p, err := upprocess.Start(cfg)
//	err = p.Run(ctx, abort)
//
// This package is unsupported: any release may change, move or delete it.
package upprocess

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/internal/sockets"
	"github.com/onelease/onelease/internal/starvation"
	"github.com/onelease/onelease/internal/syncs"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/monitor/admin"
)

// A Process runs the sites of a Config.
type Process struct {
	// LastReload is set by the caller after each SIGHUP, and reported by Watch.
	LastReload admin.LastReload

	cfg     Config // the configuration at startup
	log     *slog.Logger
	control *backendprocess.Control
	admin   *admin.Endpoint // nil without Config.Admin
	routers routerSet
	machine *clustermember.Machine // nil without Config.Cluster

	revisions  adopter
	starvation starvation.Detector

	ctx, abort context.Context // Run's contexts; valid once running is closed
	running    chan struct{}
	wake       chan struct{} // signaled after a site has stopped

	// changeMu serializes reloads, drains and the end of Run. It is acquired before mu.
	changeMu syncs.Mutex
	finished bool

	mu      sync.Mutex
	sites   []*Site // in the order of the Config; replaced, never modified
	removed []*Site // removed by a reload; they may still be draining
}

// Start validates c, and starts all parts except the services, which wait for Run. Unreachable
// routers are retried. It returns ErrConfig, an error from package onelease, backendprocess, admin or i2p,
// or ledger.ErrLocked if a directory is in use.
func Start(c Config) (*Process, error) {
	c, err := c.complete()
	if err != nil {
		return nil, err
	}
	if err := c.checkServingAlone(); err != nil {
		return nil, err
	}
	c, err = c.InForce()
	if err != nil {
		return nil, err
	}
	p, err := open(context.Background(), c)
	if err != nil {
		return nil, err
	}
	for _, text := range c.advice() {
		p.log.Info(text)
	}
	return p, nil
}

// open returns the started Process of a valid Config. It gives up waiting for a cluster when ctx is
// canceled.
func open(ctx context.Context, c Config) (*Process, error) {
	p := &Process{cfg: c, log: c.Logger, running: make(chan struct{}), wake: make(chan struct{}, 1)}
	if err := p.open(ctx); err != nil {
		return nil, errors.Join(err, p.Close())
	}
	return p, nil
}

// open prepares and starts the routers, sockets and sites. It creates the directory as late as
// possible, so that a mistyped flag does not leave a directory behind.
func (p *Process) open(ctx context.Context) error {
	c := &p.cfg
	if err := c.checkDir(); err != nil {
		return err
	}
	if err := c.checkNewNames(); err != nil {
		return err
	}
	if err := c.checkLinkedData(); err != nil {
		return err
	}
	for _, cfg := range c.sites() {
		s, err := newSite(c, cfg, c.failurePolicy())
		if err != nil {
			return err
		}
		p.sites = append(p.sites, s)
	}
	if len(p.sites) == 0 && c.Cluster != "" && !c.mayLackKeys() {
		return userfile.Mark(errors.New("a new cluster needs a site: give it a service, or run onelease apply before you add --cluster"), ErrConfig)
	}
	if err := checkDistinct(p.sites); err != nil {
		return err
	}
	routers, err := c.configuredRouters()
	if err != nil {
		return err
	}
	p.admin, err = admin.Open(c.Address.Config(c.Dir, p.log))
	if err != nil {
		return err
	}
	if err = makeDir(c.Dir); err != nil {
		return err
	}
	p.control, err = backendprocess.OpenControl(c.Control)
	if err != nil {
		return err
	}
	if c.Cluster != "" {
		if err := p.startMachine(ctx); err != nil {
			return err
		}
	}
	p.routers.set(routers)
	change := &routerChange{next: routers, add: routers}
	if err := change.start(); err != nil {
		return err
	}
	if p.machine != nil {
		if err := p.startFrontends(ctx, change); err != nil {
			return err
		}
	}
	if err := p.openRevisions(ctx); err != nil {
		return err
	}
	for _, s := range p.sites {
		if err := p.startSite(ctx, s, routers); err != nil {
			return err
		}
	}
	p.recordAccessLists()
	return nil
}

// startSite starts all parts of a site but its services, which wait for launch.
func (p *Process) startSite(ctx context.Context, s *Site, routers []sharedRouter) (err error) {
	s.set.SetSurroundings(p.surroundings(s))
	s.set.SetSecrets(p.secrets)
	if p.machine != nil {
		err = p.startInCluster(ctx, s)
	} else {
		err = s.start(routersOf(routers))
	}
	if err != nil {
		return err
	}
	return s.wrap(s.continueServices(p.cfg.Dir, s.Services()))
}

// checkDistinct refuses two sites with one Destination, which would overwrite each other's LeaseSet.
func checkDistinct(sites []*Site) error {
	seen := map[string]*Site{}
	for _, s := range sites {
		if other := seen[s.b32]; other != nil && s.b32 != "" {
			err := fmt.Errorf("sites %s and %s have the same keys: a Destination is one site, which may have several services", other.Name(), s.Name())
			return userfile.Mark(err, ErrConfig)
		}
		seen[s.b32] = s
	}
	return nil
}

// checkDir refuses the directory of a cluster's node, unless the process is to be a machine of that
// cluster.
func (c *Config) checkDir() error {
	info, err := nodedir.Read(c.Dir)
	isLost := c.Cluster == "" && errors.Is(err, pki.ErrDamaged) // in a cluster a join may still have to be completed
	if errors.Is(err, nodedir.ErrInvalid) || isLost {
		return userfile.Mark(err, ErrConfig)
	}
	switch {
	case err != nil || (c.Cluster != "" && info.Role == string(pki.Balancer)):
		return nil
	case clustermember.Is(c.Dir) || info.FirstSite != "":
		return userfile.Mark(fmt.Errorf("--dir %s belongs to machine %s of a cluster: add --cluster %s", c.Dir, info.Name, info.Address), ErrConfig)
	}
	return userfile.Mark(fmt.Errorf("--dir %s belongs to %s %s of a cluster: give another directory, which may be new", c.Dir, info.Role, info.Name), ErrConfig)
}

func makeDir(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("create --dir: %w", err)
	}
	return nil
}

// Close stops everything that Start has started. Call it only if Run is not called.
func (p *Process) Close() (err error) {
	p.control.Close()
	p.admin.Close()
	for _, s := range p.Sites() {
		err = errors.Join(err, s.close())
	}
	return errors.Join(err, p.closeShared())
}

// closeShared stops the parts that all sites have used.
func (p *Process) closeShared() (err error) {
	if p.machine != nil {
		err = p.machine.Close()
	}
	return errors.Join(err, closeRouters(p.routers.current()))
}

// Control returns the path of the control socket.
func (p *Process) Control() string { return p.cfg.Control }

// Sites returns the configured sites, the main site first. There is none only while the process
// waits for a revision.
func (p *Process) Sites() []*Site {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.sites
}

// HasSiteTables reports whether there is any site but the main one.
func (p *Process) HasSiteTables() bool {
	sites := p.Sites()
	return len(sites) > 0 && sites[len(sites)-1].name != ""
}

// removedSites returns the removed sites that still drain.
func (p *Process) removedSites() []*Site {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.removed = slices.DeleteFunc(p.removed, (*Site).stopped)
	return slices.Clone(p.removed)
}

// drainRetryInterval is the interval between a new site's attempts to drain the routers that the
// other sites have already drained.
const drainRetryInterval = time.Second

// Run serves until all sites have stopped, and returns their errors. A site that fails or finishes
// does not stop the others. When ctx is canceled the sites stop as serviceset.Shutdown
// describes. When abort is canceled Run returns serviceset.ErrCut immediately, and
// the process must exit. Run may be called only once.
func (p *Process) Run(ctx, abort context.Context) (err error) {
	p.ctx = ctx
	p.abort = abort
	watcher := admin.Watch(p.Watch)
	defer watcher.Close()
	defer p.control.Serve(p.handler(watcher), p.log)()
	defer p.admin.Show(watcher)()
	if p.cfg.Linked == nil {
		defer context.AfterFunc(ctx, func() {
			p.log.Info("sites draining", "limit", p.cfg.DrainLimit.String(), "restart", p.isRestart(), "hint", "interrupt again to exit immediately")
		})()
	}
	if p.machine != nil {
		defer context.AfterFunc(ctx, p.reportStopUnlessRestart)()
	}
	for _, s := range p.Sites() {
		p.launch(s)
	}
	close(p.running)

	following, stopFollowing := context.WithCancel(abort)
	defer stopFollowing()
	awaitAgent := p.revisions.run(following)
	var background sync.WaitGroup
	background.Go(func() { p.removeLeftovers(following) })
	background.Go(func() { p.starvation.Run(following) })
	go plugindata.KeepRoom(following, p.log, p.storedSiteDirs) // a slow deletion must not delay the exit

	for !p.step() {
		select {
		case <-p.wake:
		case <-time.After(drainRetryInterval):
		case <-abort.Done():
			for _, s := range slices.Concat(p.Sites(), p.removedSites()) { // the process would not wait for their own reports
				s.set.ReportInterruptedStops()
			}
			return serviceset.ErrCut
		case <-p.machineFailed():
			return fmt.Errorf("machine %s cannot continue: %w", p.machine.Name(), p.machine.Node().Err())
		}
	}

	stopFollowing()
	awaitAgent()
	background.Wait()
	for _, s := range p.Sites() {
		err = errors.Join(err, s.err)
	}
	p.reportRestart(abort)
	return errors.Join(err, p.closeShared())
}

// step applies inherited drains, and reports whether all sites have stopped.
func (p *Process) step() bool {
	if !p.changeMu.TryLock() { // a slow reload must not delay an abort
		return false
	}
	defer p.changeMu.Unlock()
	awaitsSites := p.revisions.awaited.Load() && p.ctx.Err() == nil
	p.finished = len(p.removedSites()) == 0 && !awaitsSites
	for _, s := range p.Sites() {
		if !s.stopped() {
			p.finished = false
			s.inheritDrains()
		}
	}
	return p.finished
}

func (p *Process) launch(s *Site) {
	ctx, stop := context.WithCancel(sockets.NewContext(p.ctx, p.cfg.Environment.TCP))
	s.stop = stop
	go func() {
		defer stop()
		s.err = s.run(ctx, p.abort, func() bool { return p.mayDrain(s) })
		if s.err != nil && p.ctx.Err() == nil && (p.HasSiteTables() || ctx.Err() != nil) {
			s.log.Error("site stopped", "err", s.err)
		}
		close(s.done)
		syncs.Signal(p.wake)
	}()
}
