package upprocess

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"slices"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/machine/serviceset"
)

// failurePolicy returns what becomes of a service that fails when the process starts. A mistake is still an
// error at a machine's first start, when it has no vote to lose.
func (c *Config) failurePolicy() serviceset.FailurePolicy {
	switch {
	case c.Cluster == "" && c.revision() != nil && c.checkConfinement(false) != nil: // only a running process takes the remedy
		return serviceset.RetryStarts
	case c.Cluster == "":
		return serviceset.Stop
	case clustermember.Is(c.Dir), c.FollowRevisions && c.Join != "": // a revision may bring what is missing
		return serviceset.RetryAll
	}
	return serviceset.RetryStarts
}

// StartsDespiteServices reports whether Start accepts c even if Check refuses its services' settings.
func (c Config) StartsDespiteServices() bool {
	_, err := c.complete()
	return err == nil && c.failurePolicy() == serviceset.RetryAll
}

// servicesOwnerFile, in plugindata.ServicesDir, has the address of the site whose data is there.
const servicesOwnerFile = ".destination"

// continueServices moves the data of a site's plugins along when the site has got another name. The site's
// address must be known. It is called before the given services start.
func (s *Site) continueServices(processDir string, services []serviceset.Service) error {
	dir, err := s.findServiceData(processDir, services)
	own := plugindata.ServicesDir(s.dir)
	switch {
	case err != nil || !hasPlugin(services) || dataOwner(s.dir) == s.b32:
		return err
	case dir != "" && dir != s.dir:
		return os.Rename(plugindata.ServicesDir(dir), own)
	}

	if err := makeDir(own); err != nil {
		return err
	}
	return atomicfile.Replace(filepath.Join(own, servicesOwnerFile), []byte(s.b32), 0o600)
}

func hasPlugin(services []serviceset.Service) bool {
	return slices.ContainsFunc(services, func(service serviceset.Service) bool {
		return service.Plugin.Value+service.Path != "" || service.Command != nil
	})
}

// dataOwner returns the content of servicesOwnerFile in a site's directory, or "".
func dataOwner(siteDir string) string {
	address, _ := os.ReadFile(filepath.Join(plugindata.ServicesDir(siteDir), servicesOwnerFile))
	return string(address)
}

// findServiceData returns the site's directory that has the data of this site's plugins, or "".
func (s *Site) findServiceData(processDir string, services []serviceset.Service) (string, error) {
	own := plugindata.ServicesDir(s.dir)
	switch owner := dataOwner(s.dir); {
	case !hasPlugin(services):
		return "", nil
	case owner == s.b32:
		return s.dir, nil
	case owner != "":
		return "", userfile.Mistake(fmt.Errorf("%s holds the data of another Destination, %s: move it away, or give this site another name", own, owner))
	}

	for _, name := range storedSites(processDir) {
		if former := SiteDir(processDir, name); dataOwner(former) == s.b32 {
			return former, nil
		}
	}
	if userfile.Exists(own) {
		return s.dir, nil
	}
	return "", nil
}

// storedSites returns the names of the sites that have a directory, and the main site's empty name.
func storedSites(processDir string) []string {
	names := []string{""}
	entries, _ := os.ReadDir(clustermember.SiteDir(processDir, "")) // there may be no further sites
	for _, entry := range entries {
		names = append(names, entry.Name())
	}
	return names
}

// checkDataCopied refuses to take a site over from the process in another directory, if there is one, while
// a plugin's data is only there. Onelease cannot copy a database that is in use.
func (s *Site) checkDataCopied(predecessor string) error {
	if predecessor == "" {
		return nil
	}
	name, err := s.nameIn(predecessor)
	if err != nil {
		return err
	}

	for _, service := range s.Services() {
		from := filepath.Join(plugindata.ServicesDir(SiteDir(predecessor, name)), service.Name, "data")
		to := filepath.Join(plugindata.ServicesDir(s.dir), service.Name, "data")
		if userfile.Exists(to) {
			continue
		}
		if entries, _ := os.ReadDir(from); len(entries) > 0 {
			return userfile.Mistake(fmt.Errorf("service %s has data in %s: copy it to %s, or create that directory to start without it", service.Name, from, to))
		}
		if service.Builtin == "" && hasUnsavedData(predecessor, path.Join(name, service.Name)) {
			return userfile.Mistake(fmt.Errorf("service %s may save data in %s when it stops: stop the old process and copy that to %s, or create that directory to start without it", service.Name, from, to))
		}
	}
	return nil
}

// hasUnsavedData reports whether the process in a directory says that a service has data, although it has no files.
func hasUnsavedData(processDir, service string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), retireTimeout)
	defer cancel()
	var all []serviceset.Description
	_ = backendprocess.Command(ctx, backendprocess.ControlPath(processDir), http.MethodGet, "/services", &all) // it may have exited
	return slices.ContainsFunc(all, func(d serviceset.Description) bool { return d.Name == service && d.HasData })
}
