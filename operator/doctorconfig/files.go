package doctorconfig

import (
	"cmp"
	"path/filepath"
	"slices"
	"strings"

	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/balancerprocess"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/machine/frontendprocess"
	"github.com/onelease/onelease/machine/routerprocess"
	"github.com/onelease/onelease/machine/routers"
	"github.com/onelease/onelease/machine/samprocess"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/operator/doctor"
)

// AddFile adds the settings of a role's configuration, and returns the routers that it names as those of a bridge.
func (f *Request) AddFile(cfg *doctor.Config, config any) (bridge samprocess.Config) {
	switch of := config.(type) {
	case *samprocess.Config:
		bridge = *of
	case *upprocess.Config:
		bridge.Routers = of.Written()
		f.control = of.Control
		for _, r := range of.OwnRouters {
			bridge.OwnRouters = append(bridge.OwnRouters, samprocess.OwnRouter{
				Name:        r.Name,
				Edge:        r.Edge,
				EdgeAddress: r.EdgeAddress,
				Access:      r.Access,
			})
		}
	case *backendprocess.Config:
		for _, r := range of.OwnRouters {
			cfg.Access = append(cfg.Access, r.Access)
		}
	case *frontendprocess.Config:
		r, _ := of.OwnRouter()
		bridge.OwnRouters = []samprocess.OwnRouter{{Name: r.Name, Edge: r.Edge, EdgeAddress: r.EdgeAddress}}
	case *routerprocess.Config:
		bridge.OwnRouters = []samprocess.OwnRouter{{Name: routers.Inside, Edge: of.Edge, EdgeAddress: of.EdgeAddress}}
	}
	addRole(cfg, config)
	return bridge
}

// AddStockRouters adds the routers that are reached over I2CP.
func AddStockRouters(cfg *doctor.Config, bridge samprocess.Config) error {
	stockRouters, err := bridge.Written()
	if err != nil {
		return err
	}
	for _, r := range stockRouters {
		cfg.Routers = append(cfg.Routers, toDoctorRouter(r))
		cfg.Secrets = appendNonEmpty(cfg.Secrets, r.PasswordFile)
	}
	return nil
}

// AddOwnRouters adds the access files and edges of Onelease routers.
func AddOwnRouters(cfg *doctor.Config, all []samprocess.OwnRouter) (err error) {
	for _, r := range all {
		cfg.Access = appendNonEmpty(cfg.Access, r.Access)
		if r.Edge == "" {
			continue
		}
		edge := doctor.Edge{Dir: r.Edge}
		if r.EdgeAddress != "" {
			edge.Address, err = routers.ParseEdgeAddress(r.EdgeAddress)
			if err != nil {
				return err
			}
		}
		cfg.Edges = append(cfg.Edges, edge)
	}
	return nil
}

// addRole adds the settings from a role's configuration file to cfg. It does not add a SAM bridge's
// routers.
func addRole(cfg *doctor.Config, config any) {
	dir, balancers := "", []string(nil)
	switch c := config.(type) {
	case *samprocess.Config:
		dir, balancers = c.Dir, c.Balancers
		cfg.Secrets = appendNonEmpty(cfg.Secrets, c.TLSKey, c.Users)
		cfg.Certificates = appendNonEmpty(cfg.Certificates, c.TLSCert)
		for _, addr := range c.Listen {
			cfg.Listeners = append(cfg.Listeners, doctor.Listener{Addr: addr, TLS: c.TLSCert != ""})
		}
	case *frontendprocess.Config:
		dir, balancers = c.Dir, c.Balancers
		if r, own := c.OwnRouter(); own {
			cfg.Access = appendNonEmpty(cfg.Access, r.Access)
			break
		}
		cfg.Routers = append(cfg.Routers, doctorRouter(c))
		cfg.Secrets = appendNonEmpty(cfg.Secrets, c.RouterPasswordFile)
	case *balancerprocess.Config:
		dir = c.Dir
		cfg.Secrets = appendNonEmpty(cfg.Secrets, c.PassphraseFile, c.IdentityFile)
	case *backendprocess.Config:
		dir, balancers = c.Dir, c.Balancers
		cfg.Keys = appendNonEmpty(cfg.Keys, c.Keys)
		addConfigured(cfg, "", c.Services)
	case *upprocess.Config:
		if inForce, err := c.InForce(); err == nil { // the check of the file reports an error
			c = &inForce
		}
		cfg.Site = c.Dir
		for _, s := range c.AllSites() {
			addConfigured(cfg, strings.TrimPrefix(s.Name+"/", "/"), s.Services)
			cfg.Keys = appendNonEmpty(cfg.Keys, s.Keys)
		}
		if clustermember.Is(c.Dir) { // the cluster supplies the keys that a machine lacks
			dir = c.Dir
			cfg.Site = ""
			cfg.Keys = slices.DeleteFunc(cfg.Keys, func(path string) bool { return isMissingKeyFile(c, path) })
		}
	case *routerprocess.Config:
		cfg.RouterDir = c.Dir
	}
	cfg.Dir = cmp.Or(cfg.Dir, dir)
	if len(cfg.Balancers) == 0 {
		cfg.Balancers = balancers
	}
}

// doctorRouter returns the frontend's router as a doctor.Router.
func doctorRouter(f *frontendprocess.Config) doctor.Router {
	return doctor.Router{
		Name:        filepath.Base(f.Dir),
		Addr:        f.Router,
		Publisher:   f.Publisher,
		Member:      f.Member || (!f.Publisher && !f.Refuge),
		DontPublish: frontend.Quirk(f.DontPublish),
		User:        f.RouterUser,
		Password:    passwordFromFile(f.RouterPasswordFile),
	}
}

// passwordFromFile returns the password in a file, or "" on error. The error is reported
// separately, by doctor's file checks.
func passwordFromFile(path string) string {
	text, _ := userfile.ReadSecret(path, "password")
	return text
}

// appendNonEmpty appends the paths that are not empty.
func appendNonEmpty(to []string, paths ...string) []string {
	return append(to, slices.DeleteFunc(paths, func(p string) bool { return p == "" })...)
}

// toDoctorRouter converts r to a doctor.Router.
func toDoctorRouter(r routers.Router) doctor.Router {
	return doctor.Router{
		Name:        r.Name,
		Addr:        r.Address,
		Member:      r.Has(routers.Member),
		Publisher:   r.Has(routers.Publisher),
		DontPublish: frontend.Quirk(r.DontPublish),
		User:        r.User,
		Password:    passwordFromFile(r.PasswordFile),
	}
}

func isMissingKeyFile(c *upprocess.Config, path string) bool {
	isConfigured := slices.ContainsFunc(c.AllSites(), func(s upprocess.SiteConfig) bool { return s.Keys == path })
	return isConfigured && !userfile.Exists(path)
}
