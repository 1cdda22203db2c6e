package setup

import (
	"fmt"
	"slices"
	"strings"

	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/machine/safeguard"
	"github.com/onelease/onelease/machine/serviceset"
)

// An offer is what i2pd or Onelease serves at one Destination, and to whom.
type offer struct {
	privacy  privacy.Settings
	blocks   int
	services []service
}

// A service is a serviceset.Service with its settings.
type service struct {
	name     string
	settings tomlconf.Table
}

func servicesOf(configured []serviceset.Service) (all []service, err error) {
	for _, s := range configured {
		settings, err := s.ConfiguredSettings()
		if err != nil {
			return nil, err
		}
		all = append(all, service{s.Called(), settings})
	}
	return all, nil
}

// target returns a proxy's target, or "".
func (s service) target() string {
	target, _ := s.settings["target"].(string)
	return strings.TrimSuffix(target, "/")
}

func (s service) hasTargetOf(other service) bool { return s.target() == other.target() }

// A loss is something that a handover would end. The operator accepts it by its name, with --drop.
type loss struct{ name, text string }

// losses returns what a Destination loses if next replaces o.
func (o offer) losses(next offer) []loss {
	all := privacyLosses(o.privacy, next.privacy)
	if o.blocks > next.blocks {
		all = append(all, loss{"blocks", fmt.Sprintf("its blocked visitors (%d) would be admitted", o.blocks)})
	}

	for _, s := range o.services {
		if !slices.ContainsFunc(next.services, s.hasTargetOf) {
			all = append(all, loss{"services", "service " + s.name + " would stop, or get another target"})
		}
		for _, l := range s.guarded().Losses(o.guarded(), next.guarded()) {
			all = append(all, loss{l.Name, l.Text})
		}
	}
	for _, s := range next.services {
		if !slices.ContainsFunc(o.services, s.hasTargetOf) {
			all = append(all, loss{"services", "service " + s.name + " would publish something that is not served now"})
		}
	}
	return all
}

func (o offer) guarded() (all []safeguard.Service) {
	for _, s := range o.services {
		all = append(all, s.guarded())
	}
	return all
}

func privacyLosses(now, next privacy.Settings) (all []loss) {
	switch {
	case now.Auth != "" && next.Auth == "":
		return []loss{{"private", "it is private, and would become public"}}
	case !now.Auth.HasClients():
		return nil
	case !next.Auth.HasClients():
		return []loss{{"private", "it is private, and would admit visitors without a key"}}
	}

	if names := clientsOnlyIn(next, now); names != "" {
		all = append(all, loss{"clients", "it is private, and these revoked or unknown clients would be admitted: " + names})
	}
	if names := clientsOnlyIn(now, next); names != "" {
		all = append(all, loss{"clients", "it is private, and these clients would not be carried over: " + names})
	}
	return all
}

// clientsOnlyIn names the clients of s whose keys other lacks.
func clientsOnlyIn(s, other privacy.Settings) string {
	var names []string
	for _, c := range s.Clients {
		if !slices.ContainsFunc(other.Clients, func(o privacy.Client) bool { return o.Key == c.Key }) {
			names = append(names, c.Name)
		}
	}
	return strings.Join(names, ", ")
}

func (s service) guarded() safeguard.Service {
	return safeguard.Service{Name: s.name, Settings: s.settings}
}
