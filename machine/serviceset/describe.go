package serviceset

import (
	"path/filepath"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/machine/samport"
	"github.com/onelease/onelease/plugins/proxy"
	"github.com/onelease/onelease/plugins/site"
)

// A Description holds a running service's settings, for onelease doctor. They may include secret
// headers, so they are served only on the control socket.
type Description struct {
	Name    string `json:"name"`
	Builtin string `json:"builtin"` // empty for a plugin
	// Settings is TOML. Paths in it are relative to WorkDir.
	Settings string `json:"settings"`
	WorkDir  string `json:"work_dir"`
	// HasData means that a running plugin has files which need care, or has asked for its directory.
	HasData bool `json:"has_data,omitempty"`
}

// Describe returns the Description of a configured service.
func (s *Service) Describe() (d Description, err error) {
	d = Description{Name: s.Called(), Builtin: s.Builtin}
	d.WorkDir, _ = filepath.Abs(".")
	if s.Builtin != "" {
		d.Settings, err = s.mergeSettings("")
	}
	return d, err
}

// Describe returns the Descriptions of the running services.
func (set *Set) Describe() (all []Description) {
	for _, u := range set.current() {
		s := u.snapshot()
		d, _ := s.Describe() // if the settings file is missing, Description.Open fails later
		d.HasData = u.hasData()
		all = append(all, d)
	}
	return all
}

// Open returns the checked settings of a built-in service, and nil if another program serves the
// visitors, as with a plugin.
func (d Description) Open() (backend.Settings, error) {
	create := builtins[d.Builtin]
	if create == nil {
		return nil, nil
	}
	service := create()
	if err := tomlconf.DecodeMerged(d.Settings, service); err != nil {
		return nil, err
	}
	service.SetDefaults()
	resolve := func(path *string) {
		if *path != "" && !filepath.IsAbs(*path) {
			*path = filepath.Join(d.WorkDir, *path)
		}
	}
	switch s := service.(type) {
	case *site.Service:
		resolve(&s.Root)
	case *proxy.Service:
		resolve(&s.TLSCA)
	case *samport.Service:
		return nil, nil
	}
	return service, service.Check()
}
