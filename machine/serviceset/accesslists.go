package serviceset

import "github.com/onelease/onelease/cluster/accesslist"

// AccessLists returns accesslist.Site.Lists for a site's services. It is nil unless one is the built-in
// proxy or mentions a list, since other services may not accept those settings.
func AccessLists(services []Service) map[string]int {
	lists := map[string]int{}
	hasProxy := false
	for _, s := range services {
		hasProxy = hasProxy || s.SettingsKind() == "proxy"
		settings, _ := s.ConfiguredSettings() // New reports the error
		for _, name := range accesslist.Settings() {
			if list, ok := settings[name].([]any); ok {
				lists[name] += len(list)
			}
		}
	}

	if !hasProxy && len(lists) == 0 {
		return nil
	}
	return lists
}
