package setup

import (
	"fmt"
	"slices"
	"strings"

	"github.com/onelease/onelease/internal/app/backendprocess"
	"github.com/onelease/onelease/internal/cluster/privacy"
	"github.com/onelease/onelease/internal/lib/tomlconf"
	"github.com/onelease/onelease/internal/protocol/admission"
)

// An offer is what i2pd or Onelease serves at one Destination, and to whom.
type offer struct {
	privacy  privacy.Settings
	blocks   int
	services []service
}

// A service is a backendprocess.Service with its settings.
type service struct {
	name     string
	settings tomlconf.Table
}

func servicesOf(configured []backendprocess.Service) (all []service, err error) {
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

func (s service) scheme() string {
	scheme, _, _ := strings.Cut(s.target(), ":")
	return scheme
}

func (s service) number(setting string) int64 {
	n, _ := s.settings[setting].(int64)
	return n
}

func (s service) visitors(setting string) admission.List {
	entries, _ := s.settings[setting].([]any)
	list := admission.List{}
	for _, entry := range entries {
		visitor, _ := admission.ParseVisitor(strings.TrimSpace(fmt.Sprint(entry))) // a mistyped entry still makes a list
		list[visitor] = true
	}
	return list
}

func (s service) hasTargetOf(other service) bool { return s.target() == other.target() }

func (s service) hasPortOf(other service) bool {
	sameProtocol := (s.scheme() == "udp") == (other.scheme() == "udp")
	return sameProtocol && s.number("port") == other.number("port")
}

// successors returns the services among all that get the visitors of s.
func (s service) successors(all []service) []service {
	if i := slices.IndexFunc(all, s.hasPortOf); i >= 0 {
		return all[i : i+1]
	}
	return all // its port has changed, so any of them may
}

// A loss is something that a handover would end. The operator accepts it by its name, with --drop.
type loss struct{ name, text string }

// The proxy's settings that protect its target: limits, for which 0 means none, and switches.
var (
	limits = []string{
		"streams-per-minute", "streams-per-hour", "streams-per-day",
		"total-streams-per-minute", "total-streams-per-hour", "total-streams-per-day", "max-posts", "max-total-posts",
	}
	switches = []string{"reject-inproxy", "unique-local"}
)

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
		for _, successor := range s.successors(next.services) {
			all = append(all, s.losses(successor)...)
		}
	}
	for _, s := range next.services {
		if !slices.ContainsFunc(o.services, s.hasTargetOf) {
			all = append(all, loss{"services", "service " + s.name + " would publish something that is not served now"})
		}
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

func (s service) losses(next service) (all []loss) {
	allowed, nextAllowed := s.visitors("allow"), next.visitors("allow")
	admitsOthers := len(nextAllowed) == 0 || !isSubset(nextAllowed, allowed)
	if len(allowed) > 0 && admitsOthers {
		all = append(all, loss{"accesslist", "service " + s.name + " would admit visitors that are not on its access list"})
	}
	if !isSubset(s.visitors("block"), next.visitors("block")) {
		all = append(all, loss{"blocks", "service " + s.name + " would admit the visitors in its setting block"})
	}

	for _, name := range limits {
		isLooser := next.number(name) <= 0 || next.number(name) > s.number(name)
		if s.number(name) > 0 && isLooser {
			all = append(all, loss{name, fmt.Sprintf("service %s would lose its limit %s = %d", s.name, name, s.number(name))})
		}
	}
	for _, name := range switches {
		if s.settings[name] == true && next.settings[name] != true {
			all = append(all, loss{name, "service " + s.name + " would lose its setting " + name})
		}
	}
	return all
}

func isSubset(list, of admission.List) bool {
	for visitor := range list {
		if !of[visitor] {
			return false
		}
	}
	return true
}
