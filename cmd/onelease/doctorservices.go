package main

import (
	"cmp"
	"context"

	"github.com/onelease/onelease/internal/app/backendprocess"
	"github.com/onelease/onelease/internal/app/doctor"
	"github.com/onelease/onelease/internal/lib/tomlconf"
)

// addConfigured adds the services from a configuration file to cfg, and prepends prefix to their
// names.
func addConfigured(cfg *doctor.Config, prefix string, services []backendprocess.Service) {
	for _, s := range services {
		d, err := s.Describe()
		d.Name = prefix + d.Name
		addDescribed(cfg, d, err)
	}
}

func addDescribed(cfg *doctor.Config, d backendprocess.Description, err error) {
	s := doctor.Service{Name: d.Name, Err: err}
	if err == nil {
		s.Settings, s.Err = d.Open()
	}
	cfg.Services = append(cfg.Services, s)
}

// addServices adds the services given by --proxy and --site. If neither these flags nor a
// configuration file specify a service, it requests the list from the process that runs in the
// directory.
func (f *doctorFlags) addServices(ctx context.Context, cfg *doctor.Config) {
	if f.proxy != "" {
		addConfigured(cfg, "", []backendprocess.Service{{Builtin: "proxy", Settings: tomlconf.Table{"target": f.proxy}}})
	}
	if f.site != "" {
		addConfigured(cfg, "", []backendprocess.Service{{Builtin: "site", Settings: tomlconf.Table{"root": f.site}}})
	}
	dir := cmp.Or(cfg.Site, cfg.Dir)
	if len(cfg.Services) > 0 || dir == "" {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	// Other roles have no services, and other checks report a process that does not respond.
	running, _ := backendprocess.AskServices(ctx, cmp.Or(f.control, backendprocess.ControlPath(dir)))
	for _, d := range running {
		addDescribed(cfg, d, nil)
	}
}
