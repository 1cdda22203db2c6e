package upprocess

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"sync"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/internal/ramfile"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/routers"
)

// A routerSet holds the routers that all sites share, and runs the embedded ones.
type routerSet struct {
	mu  sync.Mutex
	all []sharedRouter // replaced, never modified
}

type sharedRouter struct {
	onelease.Router
	settings any  // as configured, to detect changes; includes a stock router's password
	borrowed bool // a linked program runs the router, and closes it
}

func (r sharedRouter) embedded() bool { return r.Own != nil && r.Own.Dial == nil }

func (r sharedRouter) hasSameEdge(other sharedRouter) bool {
	return r.embedded() && other.embedded() && r.Own.Config.Edge != "" && r.Own.Config.Edge == other.Own.Config.Edge
}

// configuredRouters reads the files that the routers' settings name. It starts nothing.
func (c *Config) configuredRouters() (all []sharedRouter, err error) {
	if c.Linked != nil && c.hasOneleaseRouters() {
		return c.linkedRouters()
	}
	for _, r := range c.Embedded {
		all = append(all, sharedRouter{Router: r})
	}
	for _, r := range c.OwnRouters {
		opened, err := r.Open(c.edges()...)
		if err != nil {
			return nil, err
		}
		opened.Own.Config.Dir = filepath.Join(c.Dir, "router-"+r.Name)
		opened.Own.Config.Log = c.Logger
		opened.Own.AllowDirect = c.AllowDirect
		opened.Own.Config.Network = cmp.Or(c.Environment.I2P, opened.Own.Config.Network)
		if r.Edge != "" && c.Logger != nil {
			opened.Own.Config.Log = c.Logger.With("router", r.Name)
		}
		all = append(all, sharedRouter{Router: opened, settings: r})
	}
	if len(c.Embedded) == 0 {
		if err := routers.JoinEdges(routersOf(all)); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrConfig, err)
		}
	}
	for _, r := range c.Written() {
		opened, err := r.Open()
		if err != nil {
			return nil, err
		}
		all = append(all, sharedRouter{Router: opened, settings: opened})
	}
	return all, nil
}

// A routerChange is the difference between two lists of routers. A changed router is in both add
// and remove.
type routerChange struct {
	next, add, remove []sharedRouter
}

// plan compares the current routers with the wanted ones.
func (set *routerSet) plan(wanted []sharedRouter) (*routerChange, error) {
	current := set.current()
	c := &routerChange{next: wanted, remove: slices.Clone(current)}
	if len(current) > 0 && (current[0].Own == nil) != (wanted[0].Own == nil) {
		return nil, fmt.Errorf("the kind of router changed: %w, or move the sites with --replaces", ErrRestart)
	}
	for i, r := range wanted {
		j := slices.IndexFunc(c.remove, func(old sharedRouter) bool { return old.Name == r.Name })
		switch {
		case j >= 0 && reflect.DeepEqual(c.remove[j].settings, r.settings):
			wanted[i] = c.remove[j]
			c.remove = slices.Delete(c.remove, j, j+1)
		case j >= 0 && r.embedded() && c.remove[j].embedded():
			return nil, fmt.Errorf("the settings of the embedded router %s changed: %w", r.Name, ErrRestart)
		case slices.ContainsFunc(current, r.hasSameEdge):
			return nil, fmt.Errorf("the edge of router %s had another name, and a reload would lose its tunnels: %w", r.Name, ErrRestart)
		default:
			c.add = append(c.add, r)
		}
	}
	return c, nil
}

// start starts the new embedded routers. After an error the caller closes c.add.
func (c *routerChange) start() (err error) {
	for _, r := range c.add {
		if !r.embedded() || r.borrowed {
			continue
		}
		c.followRename(r.Own.Config.Dir)
		r.Own.Running, err = router.Start(context.Background(), (*assembly.OwnRouter)(r.Own).EmbeddedConfig())
		if err != nil {
			return fmt.Errorf("router %s: %w", r.Name, err)
		}
	}
	return nil
}

// followRename gives a router that has no key to kept tunnels the key of one that is no longer configured. The
// router uses those tunnels only if it has the same edge. After an error it builds new ones.
func (c *routerChange) followRename(dir string) {
	key := filepath.Join(dir, ramfile.KeyName)
	if userfile.Exists(key) {
		return
	}
	keys, _ := filepath.Glob(filepath.Join(filepath.Dir(dir), "router-*", ramfile.KeyName))
	for _, r := range slices.Concat(c.next, c.remove) {
		keys = slices.DeleteFunc(keys, func(key string) bool { return r.embedded() && filepath.Dir(key) == r.Own.Config.Dir })
	}
	if len(keys) == 1 && os.MkdirAll(dir, 0o700) == nil {
		_ = os.Rename(keys[0], key)
	}
}

// apply changes the routers of a running site.
func (c *routerChange) apply(s *Site) error {
	var names []string
	for _, r := range c.remove {
		names = append(names, r.Name)
		delete(s.drains, r.Name)
	}
	if len(names)+len(c.add) == 0 || s.node == nil { // in a cluster the machine runs the frontends
		return nil
	}
	return s.wrap(s.node.ChangeRouters(s.cfg.adapt(routersOf(c.add)), names...))
}

func (set *routerSet) current() []sharedRouter {
	set.mu.Lock()
	defer set.mu.Unlock()
	return set.all
}

func (set *routerSet) set(all []sharedRouter) {
	set.mu.Lock()
	defer set.mu.Unlock()
	set.all = all
}

func (set *routerSet) embedded() []sharedRouter {
	return slices.DeleteFunc(slices.Clone(set.current()), func(r sharedRouter) bool { return !r.embedded() })
}

// closeRouters stops the embedded routers among all.
func closeRouters(all []sharedRouter) (err error) {
	for _, r := range all {
		if r.embedded() && !r.borrowed && r.Own.Running != nil {
			err = errors.Join(err, r.Own.Running.Close())
		}
	}
	return err
}

func routersOf(shared []sharedRouter) (all []onelease.Router) {
	for _, r := range shared {
		all = append(all, r.Router)
	}
	return all
}

// adapt returns the shared routers with this site's tunnel settings.
func (t *TunnelSettings) adapt(routers []onelease.Router) []onelease.Router {
	routers = slices.Clone(routers)
	for i, r := range routers {
		if r.Own != nil {
			settings := *r.Own
			settings.Length = t.Hops
			settings.Tunnels = t.Tunnels
			routers[i].Own = &settings
		}
	}
	return routers
}
