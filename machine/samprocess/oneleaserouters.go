package samprocess

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/machine/routers"
)

// An OwnRouter is an Onelease router: either an embedded router behind an edge, or an "onelease
// router" process.
type OwnRouter struct {
	Name        string `toml:"name" example:"a" shown:"yes" comment:"name of the router"`
	Edge        string `toml:"edge" value:"directory" example:"/var/lib/i2pd" comment:"instead of access: data directory of your i2pd, which becomes the only peer of an embedded router"`
	EdgeAddress string `toml:"edge-address" value:"ip:port" example:"127.0.0.1:PORT" comment:"ip:port at which that i2pd accepts NTCP2; by default its port at a public address of this machine"`
	Access      string `toml:"access" value:"file" example:"/var/lib/onelease/router/router.access" shown:"yes" comment:"access file that onelease router has written"`
}

// ParseOwnRouter is like routers.ParseOwn, but returns an OwnRouter, and also accepts an edge.
func ParseOwnRouter(text string) (OwnRouter, bool) {
	if name, dir, ok := routers.ParseEdge(text); ok {
		return OwnRouter{Name: name, Edge: dir}, true
	}
	r, ok := routers.ParseOwn(text)
	return OwnRouter{Name: r.Name, Access: r.Access}, ok
}

func (c *Config) checkOneleaseRouters() error {
	var edges []onelease.Router
	for i, r := range c.OwnRouters {
		settings := new(onelease.OwnRouter)
		key, err := routers.SetEdge(&settings.Config, r.Edge, r.EdgeAddress, c.edges()...)
		switch {
		case !frontend.ValidName(r.Name):
			key, err = "name", routers.ErrName
		case slices.ContainsFunc(c.OwnRouters[:i], func(other OwnRouter) bool { return other.Name == r.Name }):
			return tomlconf.At(fmt.Errorf("two routers are named %q: give one of them another name", r.Name), "own-router", i, "name")
		case r.Access == "" && r.Edge == "":
			return tomlconf.At(fmt.Errorf("router %q has no access file or edge: give i2pd's data directory with --router %s=DIR, or run onelease router, and give the file that it writes with --router %[2]s=FILE", r.Name, r.Name), "own-router", i, "access")
		case r.Access != "" && r.Edge != "":
			key, err = "access", errors.New("access excludes edge: set the edge for onelease router")
		}
		if err != nil {
			return tomlconf.At(fmt.Errorf("router %q: %w", r.Name, err), "own-router", i, key)
		}
		if r.Edge != "" {
			edges = append(edges, onelease.Router{Name: r.Name, Own: settings})
		}
	}
	return tomlconf.At(routers.JoinEdges(edges), "own-router")
}

// edges returns the directories of the configured edges.
func (c *Config) edges() (dirs []string) {
	for _, r := range c.OwnRouters {
		if r.Edge != "" {
			dirs = append(dirs, r.Edge)
		}
	}
	return dirs
}

func (r *OwnRouter) open(edges []string) (onelease.Router, error) {
	if r.Access != "" {
		return (&routers.Own{Name: r.Name, Access: r.Access}).OpenWithEdgeHint()
	}
	settings := new(onelease.OwnRouter)
	_, err := routers.SetEdge(&settings.Config, r.Edge, r.EdgeAddress, edges...)
	return onelease.Router{Name: r.Name, Own: settings}, err
}

// edgeRouters runs a bridge's embedded routers.
type edgeRouters struct {
	dir     *routerDir
	running []onelease.Router
}

// open returns all of c's Onelease routers, and starts the embedded ones.
func (e *edgeRouters) open(c *Config) (all []onelease.Router, err error) {
	for _, r := range c.OwnRouters {
		opened, err := r.open(c.edges())
		if err != nil {
			return nil, err
		}
		opened.Own.AllowDirect = c.AllowDirect
		all = append(all, opened)
	}
	if err := routers.JoinEdges(all); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	for _, r := range all {
		if r.Own.Dial != nil {
			continue
		}
		if e.dir == nil {
			e.dir, err = openRouterDir(c.Listen)
			if err != nil {
				return nil, err
			}
		}
		config := r.Own.Config
		config.Dir = e.dir.of(r.Name)
		config.Log = c.Logger.With("router", r.Name)
		r.Own.Running, err = router.Start(context.Background(), config)
		if err != nil {
			return nil, fmt.Errorf("router %s: %w", r.Name, err)
		}
		e.running = append(e.running, r)
	}
	e.dir.watch(e.running)
	return all, nil
}

func (e *edgeRouters) close() (err error) {
	for _, r := range e.running {
		err = errors.Join(err, r.Own.Running.Close())
	}
	return errors.Join(err, e.dir.close())
}
