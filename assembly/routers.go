package assembly

import (
	"errors"
	"fmt"
	"net"
	"slices"
)

// Routers returns the current routers. They differ from Spec.Routers after SetRouters.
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

// SetRouters removes the routers named in remove, and adds the routers in add. The caller must have
// validated the resulting set. A router that is both removed and added is replaced.
func (s *Site) SetRouters(add []Router, remove []string) error {
	s.changeMu.Lock()
	defer s.changeMu.Unlock()
	switch {
	case s.lead == nil:
		return fmt.Errorf("%w: with a Cluster or Balancers the routers cannot be changed here", ErrConfig)
	case s.stopped:
		return net.ErrClosed
	}
	// Add new routers first, so that the site is never without a router.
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
	if err := s.path.addRouter(r); err != nil {
		return err
	}
	s.setRouters(append(slices.Clone(s.Routers()), r))
	s.log.Info("router added", "router", r.Name)
	return nil
}

func (s *Site) allWorkers() (all []*worker) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, w := range s.workers {
		all = append(all, w)
	}
	return all
}

// removeRouter stops a router's frontend. Its visitors move to the other routers, as they do when a
// router is lost.
func (s *Site) removeRouter(name string) error {
	s.KillFrontend(name)
	s.mu.Lock()
	delete(s.frontends, name)
	s.routers = slices.DeleteFunc(slices.Clone(s.routers), func(r Router) bool { return r.Name == name })
	s.mu.Unlock()
	err := s.path.removeRouter(name)
	s.log.Info("router removed", "router", name)
	return errors.Join(err, s.lead.balancer.Forget(name))
}
