package upgradesteps

import (
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/i2p/admission"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/machine/serviceset"
)

// A service is one that a process runs. Its methods are the conditions of rules.
type service struct {
	serviceset.Service
	process *process
	set     serviceset.Config // has only this service
	prefix  string            // names its site
}

func (s service) subject() string { return s.prefix + "service " + s.Name }

// services returns the subjects of a rule that concerns single services.
func services(needsStep func(service) bool) func(*process) []string {
	return func(p *process) (subjects []string) {
		for _, s := range p.services {
			if needsStep(s) {
				subjects = append(subjects, s.subject())
			}
		}
		return subjects
	}
}

// proxySettings returns nothing unless s is a proxy.
func (s service) proxySettings() (settings tomlconf.Table, target url.URL) {
	if s.Builtin != "proxy" {
		return nil, target
	}
	settings, _ = s.ConfiguredSettings() // the check of the file reports errors
	text, _ := settings["target"].(string)
	if parsed, err := url.Parse(text); err == nil {
		target = *parsed
	}
	return settings, target
}

func (s service) isHTTPProxy() bool {
	_, target := s.proxySettings()
	return slices.Contains([]string{"http", "https", "unix"}, target.Scheme)
}

// getsUniqueLocal resolves no name, so it assumes that the machine's own has a loopback address, as on Debian.
func (s service) getsUniqueLocal() bool {
	settings, target := s.proxySettings()
	host := target.Hostname()
	if host == "" || settings["unique-local"] != nil {
		return false
	}
	machine, _ := os.Hostname()
	return admission.LoopbackOf(host).IsValid() || strings.EqualFold(host, machine)
}

func (s service) lacksNames() bool {
	settings, _ := s.proxySettings()
	names, _ := settings["names"].([]any)
	spoofed, _ := settings["spoof-host"].(string)
	return s.isHTTPProxy() && len(names) == 0 && spoofed == ""
}

func (s service) encryptsTags() bool {
	settings, _ := s.proxySettings()
	hasDates, _ := settings["file-dates"].(bool)
	return s.isHTTPProxy() && !hasDates
}

func (s service) passesDownloads() bool { return s.isHTTPProxy() && s.process.inCluster }

func (s service) isPlugin() bool { return s.Builtin == "" }

func (s service) keepsNetwork() bool { return s.KeepsNetwork }

func (s service) data() plugindata.Dir { return plugindata.Of(s.set.Dir, s.Name) }

func (s service) isManaged() bool { return s.isPlugin() && !s.UnmanagedData }

func (s service) hasSavedPaths() bool {
	return len(s.set.SavedPaths(s.process.secrets, s.process.isForOtherUser())) > 0
}

// getsManagedData includes a cluster's plugins without files, since asking for the state directory also ties a site to its machine.
func (s service) getsManagedData() bool {
	return s.isManaged() && (s.process.inCluster || s.hasSavedPaths())
}

func (s service) pausesWithoutFiles() bool {
	hasDir := s.data() != ""
	return s.isManaged() && hasDir && !s.data().HasFiles() && !s.hasSavedPaths()
}

func (s service) hasDataLink() bool { return s.isPlugin() && s.data().CheckNoLink() != nil }

func (s service) losesZone() bool {
	return s.isPlugin() && s.Env["TZ"] == nil && !isUTC(s.process.zone)
}

// isUTC reports whether a zone has no offset, in winter or in summer.
func isUTC(zone *time.Location) bool {
	now := time.Now().In(zone)
	_, offset := now.Zone()
	_, later := now.AddDate(0, 6, 0).Zone()
	return offset == 0 && later == 0
}
