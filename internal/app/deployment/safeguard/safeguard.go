// Package safeguard finds the protections that a service would lose with other settings, so that setup and
// apply can ask for the operator's consent.
//
//	for _, loss := range service.Losses(now, next) {
//		fmt.Println(loss.Text, "unless you add --drop", loss.Name)
//	}
package safeguard

import (
	"fmt"
	"slices"
	"strings"

	"github.com/onelease/onelease/internal/lib/tomlconf"
	"github.com/onelease/onelease/internal/protocol/admission"
)

// A Loss is a protection that would end. The operator accepts it by its name, with --drop.
type Loss struct {
	Name string `json:"name"`
	Text string `json:"text"`
	// Raised means that a limit remains, with a higher value.
	Raised bool `json:"raised,omitempty"`
}

// MachinesMayDiffer reports whether one machine of a site may lack the named protection without the operator's
// consent. That holds for the host names: only their removal needs --drop.
func MachinesMayDiffer(protection string) bool { return protection == "names" }

// A Service is a service with its settings.
type Service struct {
	Name     string
	Settings tomlconf.Table
}

// Losses returns what the visitors of s are no longer subject to, once the site has the services in next
// instead of those in now, which include s.
func (s Service) Losses(now, next []Service) (all []Loss) {
	for _, successor := range s.successors(now, next) {
		all = append(all, s.lossesTo(successor)...)
	}
	return all
}

// value returns a setting, or nil. It ignores the case of keys, as a service does.
func (s Service) value(setting string) any {
	if value, ok := s.Settings[setting]; ok {
		return value
	}
	for key, value := range s.Settings {
		if strings.EqualFold(key, setting) {
			return value
		}
	}
	return nil
}

// target returns a proxy's target, or "".
func (s Service) target() string {
	target, _ := s.value("target").(string)
	return target
}

func (s Service) isUDP() bool { return strings.HasPrefix(s.target(), "udp:") }

func (s Service) number(setting string) int64 {
	n, _ := s.value(setting).(int64)
	return n
}

func (s Service) visitors(setting string) admission.List {
	entries, _ := s.value(setting).([]any)
	list := admission.List{}
	for _, entry := range entries {
		visitor, _ := admission.ParseVisitor(strings.TrimSpace(fmt.Sprint(entry))) // a mistyped entry still makes a list
		list[visitor] = true
	}
	return list
}

// restrictsNames reports whether s is a proxy that accepts only some host names.
func (s Service) restrictsNames() bool {
	names, _ := s.value("names").([]any)
	return s.target() != "" && len(names) > 0
}

func (s Service) hasPortOf(other Service) bool {
	sameProtocol := s.isUDP() == other.isUDP()
	return sameProtocol && s.number("port") == other.number("port")
}

// successors returns the services in next that get the visitors of s.
func (s Service) successors(now, next []Service) []Service {
	if i := slices.IndexFunc(next, s.hasPortOf); i >= 0 {
		return next[i : i+1]
	}

	// s is removed, or has another port. Any service may be s, except those that stay what they were.
	return slices.DeleteFunc(slices.Clone(next), func(other Service) bool {
		stays := slices.ContainsFunc(now, func(old Service) bool { return old.hasPortOf(other) && old.target() == other.target() })
		return stays && other.Name != s.Name
	})
}

// The proxy's settings that protect its target: limits, for which 0 means none, and switches. Limits with a default
// are not guarded. A test of package serviceset classifies every setting.
var (
	limits = []string{
		"streams-per-minute", "streams-per-hour", "streams-per-day",
		"total-streams-per-minute", "total-streams-per-hour", "total-streams-per-day", "max-posts", "max-total-posts",
	}
	switches = []string{"reject-inproxy", "unique-local"}
)

func (s Service) lossesTo(next Service) (all []Loss) {
	allowed, nextAllowed := s.visitors("allow"), next.visitors("allow")
	admitsOthers := len(nextAllowed) == 0 || !isSubset(nextAllowed, allowed)
	if len(allowed) > 0 && admitsOthers {
		all = append(all, Loss{Name: "accesslist", Text: "service " + s.Name + " would admit visitors that are not on its access list"})
	}
	if !isSubset(s.visitors("block"), next.visitors("block")) {
		all = append(all, Loss{Name: "blocks", Text: "service " + s.Name + " would admit the visitors in its setting block"})
	}

	// Without a target there are no virtual hosts to select. A changed list still has only names that the operator chose.
	if s.restrictsNames() && next.target() != "" && !next.restrictsNames() {
		all = append(all, Loss{Name: "names", Text: "service " + s.Name + " would lose its setting names, and accept any .i2p host name"})
	}

	for _, name := range limits {
		isLooser := next.number(name) <= 0 || next.number(name) > s.number(name)
		if s.number(name) > 0 && isLooser {
			all = append(all, Loss{
				Name:   name,
				Text:   fmt.Sprintf("service %s would lose its limit %s = %d", s.Name, name, s.number(name)),
				Raised: next.number(name) > 0,
			})
		}
	}
	for _, name := range switches {
		if name == "unique-local" && next.target() == "" {
			continue // no server sees the visitors' source address any more
		}
		if s.value(name) == true && next.value(name) != true {
			all = append(all, Loss{Name: name, Text: "service " + s.Name + " would lose its setting " + name})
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
