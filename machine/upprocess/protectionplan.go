package upprocess

import (
	"context"
	"slices"

	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/machine/rollout"
	"github.com/onelease/onelease/machine/safeguard"
	"github.com/onelease/onelease/machine/serviceset"
)

// This file finds the protections that a revision ends, or seems to add but does not.

// ignoredClients returns a loss if the file of clients has changed, because a site reads it only once.
func (h *adopter) ignoredClients(ctx context.Context, prev, next SiteConfig) []safeguard.Loss {
	s := h.runningSite(next.Name)
	if s == nil || next.Clients == "" || !h.authOf(s).HasClients() {
		return nil
	}
	listOf := func(cfg SiteConfig) string {
		change, _ := cfg.PrivacySettings.read(true) // checkCandidates reports the error
		return privacy.FormatClients(change.Initial)
	}
	// The machine's own file names a file that may have been edited in place.
	isEdited := !prev.deployed && s.checkClients(ctx) != nil
	if listOf(prev) == listOf(next) && !isEdited {
		return nil
	}
	return []safeguard.Loss{{Name: "clients", Text: "site " + next.Called() + ": its file of clients is read only once, so this change would add and revoke nobody; " +
		"use onelease client add and revoke"}}
}

// gains returns the protections that each machine must add by itself, with the machines that serve the site.
func (h *adopter) gains(prev, next SiteConfig) (all []rollout.Gain) {
	s := h.runningSite(next.Name)
	if s == nil || s.member == nil {
		return nil
	}
	var servers []string
	for _, n := range h.backendsOf(s) {
		servers = append(servers, n.GetName())
	}

	for _, text := range addedProtections(prev, next) {
		all = append(all, rollout.Gain{Text: text, Servers: servers})
	}
	return all
}

// addedProtections describes the new protections that all of the site's machines need.
func addedProtections(prev, next SiteConfig) (all []string) {
	before, after := guarded(prev.Services), guarded(next.Services)
	for _, service := range after {
		for _, undone := range service.Losses(after, before) { // the protections that a rollback would lose
			all = append(all, "site "+next.Called()+": service "+service.Name+": "+undone.Name)
		}
	}
	return all
}

func losses(prev, next SiteConfig) (all []safeguard.Loss) {
	before, after := guarded(prev.Services), guarded(next.Services)
	for _, service := range before {
		all = append(all, service.Losses(before, after)...)
	}
	if len(prev.OneAtATime) > 0 && len(next.OneAtATime) == 0 {
		all = append(all, safeguard.Loss{Name: "one-at-a-time", Text: "all machines would serve it at once"})
	}

	for i := range all {
		all[i].Text = "site " + next.Called() + ": " + all[i].Text
	}
	return slices.DeleteFunc(all, func(l safeguard.Loss) bool { return l.Raised }) // the plan shows the new limit
}

func guarded(services []serviceset.Service) (all []safeguard.Service) {
	for _, s := range services {
		settings, _ := s.ConfiguredSettings() // checkCandidates reports the error
		all = append(all, safeguard.Service{Name: s.Name, Settings: settings})
	}
	return all
}
