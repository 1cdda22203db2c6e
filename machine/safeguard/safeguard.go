// Package safeguard finds the protections that a service would lose with other settings, so that setup and
// apply can ask for the operator's consent.
//
//	for _, loss := range service.Losses(now, next) {
//		fmt.Println(loss.Text, "unless you add --drop", loss.Name)
//	}
//
// This package is unsupported: any release may change, move or delete it.
package safeguard

import (
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/onelease/onelease/i2p/admission"
	"github.com/onelease/onelease/internal/tomlconf"
)

// A Loss is a protection that would end. The operator accepts it by its name, with --drop.
type Loss struct {
	Name string `json:"name"`
	Text string `json:"text"`
	// Raised means that a limit remains, with a higher value.
	Raised bool `json:"raised,omitempty"`
}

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

// hasUniqueLocal reports whether s is a proxy whose visitors each get their own source address.
func (s Service) hasUniqueLocal() bool {
	if value, isSet := s.value("unique-local").(bool); isSet {
		return value
	}
	if version, _ := s.value("proxy-protocol").(string); version != "" {
		return false
	}

	target, err := url.Parse(s.target())
	return err == nil && admission.LoopbackOf(target.Hostname()).IsValid()
}

// losesUniqueLocal reports whether next turns that off, or gives up an explicit one. The default may follow the target.
func (s Service) losesUniqueLocal(next Service) bool {
	if next.target() == "" || !s.hasUniqueLocal() || next.hasUniqueLocal() {
		return false // without a target, no server sees the source address
	}
	return s.value("unique-local") != nil || next.value("unique-local") != nil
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

// limits are the proxy's limits that protect its target, for which 0 means none. Limits with a default are not
// guarded. A test of package serviceset classifies every setting.
var limits = []string{
	"streams-per-minute", "streams-per-hour", "streams-per-day",
	"total-streams-per-minute", "total-streams-per-hour", "total-streams-per-day", "max-posts", "max-total-posts",
}

func (s Service) lossesTo(next Service) (all []Loss) {
	allowed, nextAllowed := s.visitors("allow"), next.visitors("allow")
	admitsOthers := len(nextAllowed) == 0 || !isSubset(nextAllowed, allowed)
	if len(allowed) > 0 && admitsOthers {
		all = append(all, Loss{Name: "accesslist", Text: "service " + s.Name + " would admit visitors that are not on its access list"})
	}
	if !isSubset(s.visitors("block"), next.visitors("block")) {
		all = append(all, Loss{Name: "blocks", Text: "service " + s.Name + " would admit the visitors in its setting block"})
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
	loseSetting := func(name string) {
		all = append(all, Loss{Name: name, Text: "service " + s.Name + " would lose its setting " + name})
	}
	if s.value("reject-inproxy") == true && next.value("reject-inproxy") != true {
		loseSetting("reject-inproxy")
	}
	if s.losesUniqueLocal(next) {
		loseSetting("unique-local")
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
