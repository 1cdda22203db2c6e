package site

import (
	"errors"
	"fmt"
	"io"
	"net"
	"slices"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/frontend"
)

// Routers returns the current routers. They differ from Spec.Routers after AddRouter and RemoveRouter.
func (s *Site) Routers() []Router {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.routers
}

func (s *Site) setRouters(routers []Router) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.routers = routers
}

// SetRouters removes routers by name and adds others. The caller has validated the result. A router that
// is both removed and added is replaced.
func (s *Site) SetRouters(add []Router, remove []string) error {
	s.changing.Lock()
	defer s.changing.Unlock()
	switch {
	case s.lead == nil:
		return fmt.Errorf("%w: with a Cluster or Balancers the routers cannot be changed here", ErrConfig)
	case s.stopped:
		return net.ErrClosed
	}
	// New routers come first, so that there is always one.
	var errs []error
	var replacements []Router
	for _, r := range add {
		if slices.Contains(remove, r.Name) {
			replacements = append(replacements, r)
		} else if err := s.addRouter(r); err != nil {
			return err
		}
	}
	for _, name := range remove {
		errs = append(errs, s.removeRouter(name))
	}
	for _, r := range replacements {
		errs = append(errs, s.addRouter(r))
	}
	return errors.Join(errs...)
}

func (s *Site) addRouter(r Router) error {
	add := s.addStockRouter
	if s.sessions != nil {
		add = s.sessions.addRouter
	}
	if err := add(r); err != nil {
		return err
	}
	s.setRouters(append(slices.Clone(s.Routers()), r))
	s.log.Info("router added", "router", r.Name)
	return nil
}

func (s *Site) addStockRouter(r Router) error {
	started, err := s.startFrontend(r)
	if err != nil || !r.Member && !r.Refuge {
		return err
	}
	f := backend.Frontend{Name: r.Name, Dial: started.DialSAM}
	s.spec.Backend.Frontends = append(slices.Clone(s.spec.Backend.Frontends), f)
	for _, w := range s.allWorkers() {
		cuttable := w.config(backend.Config{Frontends: []backend.Frontend{f}}, Backend{}).Frontends[0]
		err = errors.Join(err, w.host.AddFrontend(cuttable))
	}
	return err
}

func (s *Site) allWorkers() (all []*worker) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, w := range s.workers {
		all = append(all, w)
	}
	return all
}

// removeRouter stops a router's frontend. Its visitors move to the others, as after a loss.
func (s *Site) removeRouter(name string) (err error) {
	s.KillFrontend(name)
	s.mu.Lock()
	delete(s.frontends, name)
	s.routers = slices.DeleteFunc(slices.Clone(s.routers), func(r Router) bool { return r.Name == name })
	s.mu.Unlock()
	if s.sessions != nil {
		err = s.sessions.removeRouter(name)
	} else {
		s.spec.Backend.Frontends = slices.DeleteFunc(slices.Clone(s.spec.Backend.Frontends), func(f backend.Frontend) bool { return f.Name == name })
		for _, w := range s.allWorkers() {
			w.host.RemoveFrontend(name)
		}
	}
	s.log.Info("router removed", "router", name)
	return errors.Join(err, s.lead.balancer.Forget(name))
}

func (o *sessions) addRouter(r Router) error {
	o.mu.Lock()
	err := o.openRouter(r)
	config, own := o.routers[r.Name], o.owner
	o.mu.Unlock()
	var f *frontend.Frontend
	if err == nil {
		f, err = frontend.New(frontend.Config{Name: r.Name, Router: frontend.RouterConfig{Own: config}, Logger: o.site.log})
	}
	if err != nil {
		return errors.Join(fmt.Errorf("router %s: %w", r.Name, err), o.removeRouter(r.Name))
	}
	own.AddFrontend(r.Name, f.Driver())
	o.site.runFrontend(r.Name, f)
	return nil
}

// removeRouter closes what openRouter has opened.
func (o *sessions) removeRouter(name string) error {
	o.mu.Lock()
	config, own := o.routers[name], o.owner
	delete(o.routers, name)
	o.mu.Unlock()
	own.RemoveFrontend(name)
	i := slices.IndexFunc(o.closers, func(c io.Closer) bool { return c == io.Closer(config.Link) || c == io.Closer(config.Embedded) })
	if i < 0 {
		return nil
	}
	closer := o.closers[i]
	o.closers = slices.Delete(o.closers, i, i+1)
	return closer.Close()
}
