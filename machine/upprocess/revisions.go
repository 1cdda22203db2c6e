package upprocess

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/rollout"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/monitor/rolestatus"
)

// An adopter is a Process as its rollout.Agent sees it.
type adopter struct {
	*Process
	agent *rollout.Agent

	// config is the machine's own file, merged with the revision that it serves.
	config atomic.Pointer[Config]
	// adopting is the config that Adopt is working towards, or nil.
	adopting atomic.Pointer[Config]
	// awaited means that sites are missing until an adoption succeeds, so the process must not finish without them.
	awaited atomic.Bool
	// overridden is the result of checkOwnEdits at the start, or nil.
	overridden atomic.Pointer[error]
	// exposed is the last result of watchOwnPrivacy, or nil.
	exposed atomic.Pointer[[]exposure]
	// flagSites is the result of findFlagSites.
	flagSites []string
	// rehearsing has each *Site whose rehearsal has no verdict yet.
	rehearsing sync.Map
	// checks return the failures of the sites that were started for the revision on trial, by name; the others have a Site.open.
	// Only the Agent's follower uses them, and the rehearsals.
	checks     map[string]func() error
	rehearsals []*rehearsal
	// postponed names the sites whose services a reload leaves alone; see try. Process.changeMu guards it.
	postponed []string
}

// joinTimeout is how long a machine that has just joined waits to learn whether its cluster has a revision.
const joinTimeout = 30 * time.Second

// openRevisions creates the Agent. If the machine has missed a revision, the sites are left for that to start.
func (p *Process) openRevisions(ctx context.Context) (err error) {
	h := &p.revisions
	c := &p.cfg
	h.Process = p
	h.config.Store(c)
	h.flagSites = h.findFlagSites()
	config := rollout.Config{Dir: c.Dir, Follows: c.FollowRevisions, Machine: h, Log: p.log}
	if p.machine != nil {
		config.Cluster = p.machine
		config.Other = h.peerHandler()
	}

	var timeout time.Duration
	hasJoined := p.machine != nil && p.machine.Joined()
	if hasJoined { // any revisions are those of another cluster
		timeout = joinTimeout
		if err := os.RemoveAll(rollout.Dir(c.Dir)); err != nil {
			return err
		}
	}
	h.agent, err = rollout.New(config)
	if err != nil || !c.FollowRevisions {
		return err
	}

	if err := h.checkOwnEdits(); err != nil {
		h.overridden.Store(&err)
		p.log.Warn("edits of the configuration file are not in force", "err", err)
	}
	if h.agent.IsBehind(ctx, timeout) || len(p.sites) == 0 {
		p.log.Info("sites wait for the current revision")
		h.awaited.Store(true)
		for _, s := range p.sites {
			err = errors.Join(err, s.close())
		}
		p.sites = nil
	}
	return err
}

// run runs the Agent until ctx is canceled. It continues while the sites drain, since the machine may lead.
func (h *adopter) run(ctx context.Context) (wait func()) {
	var tasks sync.WaitGroup
	tasks.Go(func() {
		h.agent.Run(ctx)
		h.endRehearsals()
	})
	tasks.Go(func() { h.watchOwnPrivacy(ctx) })
	if h.machine != nil {
		tasks.Go(func() { h.scanContent(ctx) })
	}
	return tasks.Wait
}

// watch adds the checks of revisions and drift, and each machine's revision to overview, which may be nil. It
// returns the status that they are from.
func (h *adopter) watch(snap *admin.Snapshot, overview *rolestatus.Overview) rollout.Status {
	status := h.agent.Status()
	text, ok := status.Check()
	switch {
	case len(h.Sites()) == 0 && ok:
		snap.Need("revision", false, "", "this machine has no site to serve yet: deploy one with onelease apply")
	case len(h.Sites()) == 0:
		snap.Need("revision", false, "", text)
	case status.Record.Seq > 0:
		snap.Advise("revision", ok, text, text)
		if status.Record.Trial.ID != 0 {
			snap.MarkPaused(controlpb.Cause_CAUSE_RELEASE, "revision", "settings", "sites") // the machines adopt it one after another
		}
	}
	if known := h.knownExposures(); len(known) > 0 {
		snap.Advise("own-file", false, "", known[0].err.Error())
	} else if err := h.overridden.Load(); err != nil {
		snap.Advise("own-file", false, "", (*err).Error())
	}

	if len(status.Drift) > 0 { // the leader's comparison also covers separate backends, but knows no keys
		advice := strings.Join(status.Drift, "; ") + ": make them equal, or deploy with onelease apply"
		if i := slices.IndexFunc(snap.Checks, func(c admin.Check) bool { return c.Name == "settings" }); i >= 0 {
			if general := snap.Checks[i]; !general.OK {
				advice = general.Text + "; " + advice
			}
			snap.Checks = slices.Delete(snap.Checks, i, i+1)
		}
		snap.Advise("settings", false, "", advice)
	}

	if overview != nil {
		for i, m := range overview.Machines {
			if at := slices.IndexFunc(status.Machines, func(r rollout.Report) bool { return r.Name == m.Name }); at >= 0 {
				overview.Machines[i].Revision = status.Machines[at].Serves.Number
			}
		}
	}
	return status
}

// Paths are the files of a running process that "onelease apply" and "onelease backup" need to know. They are
// absolute.
type Paths struct {
	// File is the machine's own file, or empty.
	File string `json:"file"`
	// Protected has the kind of each file that the process never serves.
	Protected map[string]string `json:"protected"`
	// Keys are the files that may hold a site's keys.
	Keys []string `json:"keys"`
	// SiteKeys has the file that the setting keys names, by site.
	SiteKeys map[string]string `json:"site_keys"`
	// OwnSites names the sites that come from File or from flags.
	OwnSites []string `json:"own_sites"`
	// Plugins is the setting of that name. Catalogs has the catalog of each plugin that the revision in force has
	// from one, by its name there.
	Plugins  string            `json:"plugins"`
	Catalogs map[string]string `json:"catalogs"`
	// Name is the machine's name in its cluster, or empty.
	Name    string `json:"name"`
	Alone   bool   `json:"alone"`
	Follows bool   `json:"follows"`
}

func (h *adopter) servePaths(w http.ResponseWriter, _ *http.Request) {
	c := h.config.Load()
	paths := Paths{
		File:      absolute(c.File),
		Protected: userfile.ProtectedPaths(),
		Plugins:   absolute(c.Plugins),
		Catalogs:  c.storedCatalogs(),
		Name:      h.Machine(),
		Alone:     h.machine == nil,
		Follows:   c.FollowRevisions,
	}
	stored, _ := filepath.Glob(filepath.Join(SiteDir(absolute(c.Dir), "*"), filepath.Base(c.KeptKeys())))
	paths.Keys = append(stored, absolute(c.KeptKeys()))
	paths.SiteKeys = map[string]string{}
	for _, s := range c.sites() {
		paths.SiteKeys[s.Called()] = absolute(s.Keys)
		paths.Keys = append(paths.Keys, absolute(s.Keys))
		if !s.deployed {
			paths.OwnSites = append(paths.OwnSites, s.Called())
		}
	}
	backendprocess.Answer(w, paths, nil)
}

func absolute(path string) string {
	if abs, err := filepath.Abs(path); err == nil && path != "" {
		return abs
	}
	return path
}

// AskPaths returns the Paths of the process with that control socket.
func AskPaths(ctx context.Context, control string) (paths Paths, err error) {
	err = backendprocess.Command(ctx, control, http.MethodGet, "/paths", &paths)
	if errors.Is(err, backendprocess.ErrNotRunning) {
		err = fmt.Errorf("onelease up does not respond at %s: %w", control, err)
	}
	return paths, err
}

var _ rollout.Machine = (*adopter)(nil)
