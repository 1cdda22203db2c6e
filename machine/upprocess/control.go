package upprocess

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"path"
	"strings"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/rollout"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/monitor/admin"
)

// handler returns the handler for the control socket. It serves the same requests as a backend's
// socket, plus drains and the takeover protocol in replaces.go. The query parameter "site" selects
// a site, and defaults to the first site.
func (p *Process) handler(watcher *admin.Watcher) http.Handler {
	mux := http.NewServeMux()
	siteStatus := p.forSite(func(s *Site, w http.ResponseWriter, _ *http.Request) { backendprocess.Answer(w, s.status(), nil) })
	mux.HandleFunc("GET /site", func(w http.ResponseWriter, r *http.Request) {
		if r.FormValue("site") == "" {
			backendprocess.Answer(w, p.Watch().Status, nil)
		} else {
			siteStatus(w, r)
		}
	})
	mux.HandleFunc("GET /backup", p.serveBackup)
	mux.HandleFunc("POST /backup/{name}", backendprocess.BackupHandler(p.log, p.revisions.backUpWholeData))
	mux.HandleFunc("POST /backed-up/{name}", backendprocess.RecordHandler(p.revisions.locate))
	mux.HandleFunc("POST /machines/{machine}/backup/{name}", p.revisions.relayBackup)
	mux.HandleFunc("POST /flush", func(w http.ResponseWriter, r *http.Request) {
		backendprocess.Answer(w, p.flushAll(r.Context()), nil)
	})
	mux.HandleFunc("GET /survey", func(w http.ResponseWriter, r *http.Request) { backendprocess.Answer(w, p.survey(r.Context()), nil) })
	backendprocess.HandleRestores(mux, p.log, p.revisions.locate)
	mux.HandleFunc("POST /exec/{name}", backendprocess.ExecHandler(p.revisions.locate))
	mux.HandleFunc("GET /paths", p.revisions.servePaths)
	mux.Handle(rollout.Prefix, p.revisions.agent.Handler())
	mux.HandleFunc("GET /services", p.describeServices)
	mux.HandleFunc("GET /edges", p.serveEdges)
	mux.HandleFunc("POST /visitors", backendprocess.VisitorHandler(p.visitors))
	mux.HandleFunc("POST /clients", p.forSite((*Site).serveClients))
	mux.HandleFunc("POST /retire/{seconds}", p.forSite((*Site).retire))
	mux.HandleFunc("POST /reload/{name}", p.forService((*serviceset.Set).ReloadNamed))
	mux.HandleFunc("POST /rollback/{name}", p.forService((*serviceset.Set).RollBack))
	mux.HandleFunc("POST /drain/{name}", p.serveDrain(true))
	mux.HandleFunc("POST /undrain/{name}", p.serveDrain(false))
	mux.HandleFunc("POST /visit", p.serveVisit)
	mux.HandleFunc("POST /lookup/{address}", p.serveLookup)
	mux.HandleFunc("GET /report.json", watcher.ServeBugReport(p.addVersions))
	mux.Handle("/", backendprocess.WithReload(&p.LastReload, watcher.Handler()))
	return mux
}

// errNoSite means that the requested site does not exist. Its text must not change, because other
// processes match it in responses.
var errNoSite = errors.New("no such site")

var errNoSites = errors.New("the process has no site yet, and waits for a revision")

func (p *Process) site(name string) (*Site, error) {
	var names []string
	for _, s := range p.Sites() {
		if name == "" || s.Name() == name {
			return s, nil
		}
		names = append(names, s.Name())
	}
	if len(names) == 0 {
		return nil, errNoSites
	}
	return nil, fmt.Errorf("%w, %q: the sites are %s", errNoSite, name, strings.Join(names, ", "))
}

func (p *Process) forSite(serve func(*Site, http.ResponseWriter, *http.Request)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if s, err := p.site(r.FormValue("site")); err != nil {
			backendprocess.Answer(w, nil, err)
		} else {
			serve(s, w, r)
		}
	}
}

// describeServices responds with the services of all sites.
func (p *Process) describeServices(w http.ResponseWriter, _ *http.Request) {
	var all []serviceset.Description
	for _, s := range p.Sites() {
		for _, d := range s.set.Describe() {
			d.Name = path.Join(s.name, d.Name)
			all = append(all, d)
		}
	}
	backendprocess.Answer(w, all, nil)
}

// forService returns a handler that passes a request for SITE/SERVICE, or SERVICE if only one site has it, to
// that site's services.
func (p *Process) forService(change func(*serviceset.Set, context.Context, string) (serviceset.ServiceStatus, error)) http.HandlerFunc {
	return backendprocess.PluginHandler(func(ctx context.Context, path string) (serviceset.ServiceStatus, error) {
		s, service, err := p.findService(path)
		if err != nil {
			return serviceset.ServiceStatus{}, err
		}
		return change(s.set, ctx, service)
	})
}

// findService returns the site and the service that SITE/SERVICE or SERVICE names.
func (p *Process) findService(path string) (_ *Site, service string, err error) {
	name, service, qualified := strings.Cut(path, "/")
	if !qualified {
		service = name
		name, err = p.siteWith(service)
	}
	s, siteErr := p.site(name)
	return s, service, cmp.Or(err, siteErr)
}

// siteWith returns the name of the only site with that service, or "" if none has it.
func (p *Process) siteWith(service string) (name string, err error) {
	for _, s := range p.Sites() {
		for _, candidate := range s.Services() {
			if candidate.Name == service && name != "" {
				return "", fmt.Errorf("several sites have a service %s: write SITE/SERVICE, such as %s/%s", service, name, service)
			} else if candidate.Name == service {
				name = s.Name()
			}
		}
	}
	return name, nil
}

func (p *Process) serveDrain(on bool) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var err error
		name := r.PathValue("name")
		fast := on && r.URL.Query().Has("fast")
		if p.machine != nil {
			err = p.machine.Drain(r.Context(), name, on, fast)
		} else if err = p.drain(name, on); err == nil && fast {
			err = p.unlist(name)
		}
		backendprocess.Answer(w, p.Watch().Status, err)
	}
}

// drain drains a router atomically: either all sites drain it, or none does. If on is false, drain
// returns the router to service in every site that allows it.
func (p *Process) drain(router string, on bool) (err error) {
	p.changeMu.Lock()
	defer p.changeMu.Unlock()
	var changed []*Site
	for _, s := range p.Sites() {
		if s.stopped() {
			continue
		}
		wasDrained := s.drained()[router]
		drainErr := s.wrap(s.node.Drain(router, on))
		if drainErr != nil && on {
			for _, s := range changed {
				drainErr = errors.Join(drainErr, s.wrap(s.node.Drain(router, false)))
			}
			return drainErr
		}
		if err = cmp.Or(err, drainErr); !wasDrained {
			changed = append(changed, s)
		}
	}
	for _, s := range p.Sites() {
		delete(s.drains, router)
	}
	return err
}

// unlist turns a router's drain into a fast one.
func (p *Process) unlist(router string) (err error) {
	p.changeMu.Lock()
	defer p.changeMu.Unlock()
	for _, s := range p.Sites() {
		if !s.stopped() {
			err = errors.Join(err, s.wrap(assembly.SiteOf(s.node).DrainFast(router)))
		}
	}
	return err
}

// drained returns the routers that the site has drained.
func (s *Site) drained() map[string]bool {
	all := map[string]bool{}
	if s.node == nil { // a cluster applies drains to new sites itself
		return all
	}
	if b := assembly.SiteOf(s.node).Balancer(); b != nil {
		for _, f := range b.Status().GetFrontends() {
			if f.GetDraining() {
				all[f.GetName()] = true
			}
		}
	}
	return all
}

func (p *Process) drainedRouters() map[string]bool {
	all := map[string]bool{}
	for _, s := range p.Sites() {
		maps.Copy(all, s.drained())
		maps.Copy(all, s.drains)
	}
	return all
}

// inheritDrains tries to drain the routers in s.drains, and removes those for which it succeeds. A
// new site can drain a router only after another router has built tunnels for it.
func (s *Site) inheritDrains() {
	maps.DeleteFunc(s.drains, func(router string, _ bool) bool { return s.node.Drain(router, true) == nil })
}

// Drain asks the process at a control socket to take a router out of service for all sites or, if
// off is set, to put it back. It returns the resulting status.
func Drain(ctx context.Context, control, router string, off bool) (s Status, err error) {
	path := "/drain/"
	if off {
		path = "/undrain/"
	}
	err = backendprocess.Command(ctx, control, http.MethodPost, path+url.PathEscape(router), &s)
	return s, err
}

// DrainFast is like Drain, but also unlists an Onelease router's leases immediately.
func DrainFast(ctx context.Context, control, router string) (s Status, err error) {
	err = backendprocess.Command(ctx, control, http.MethodPost, "/drain/"+url.PathEscape(router)+"?fast", &s)
	return s, err
}

// Ask returns the status of the process with that control socket.
func Ask(ctx context.Context, control string) (s Status, err error) {
	err = backendprocess.Command(ctx, control, http.MethodGet, "/site", &s)
	return s, err
}
