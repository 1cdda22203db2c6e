package upprocess

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/rollout"
)

// A revision replaces the sites in a machine's own file. An operator who edits those afterwards, perhaps to add an
// access list, must learn that this has no effect. So each deployment records what the file said at the time.

func (h *adopter) ownRecordPath() string {
	return filepath.Join(rollout.Dir(h.cfg.Dir), "own-file.json")
}

// readTables returns the sites in the machine's file as that is now, or nil if it cannot be read.
func (h *adopter) readTables() []SiteConfig {
	c := Default()
	if _, err := tomlconf.ReadFile(h.cfg.File, &c); err != nil {
		return nil // there are only flags, or the next reload reports it
	}
	c.FollowRevisions = true // a flag may say so
	return c.tables()
}

// readOwnFile returns the settings of the sites to which the machine's file gives services.
func (h *adopter) readOwnFile() rollout.Settings {
	all := rollout.Settings{}
	for _, s := range h.readTables() {
		digests := map[string]string{}
		for key, setting := range flattenAsWritten(s) {
			hasEffect := key == "hops" || key == "tunnels" || key == "keys"
			if !hasEffect {
				digests[key] = digestOf(setting.value)
			}
		}
		if len(s.Services) > 0 {
			all[s.Called()] = digests
		}
	}
	return all
}

func (h *adopter) recordOwnFile() {
	h.overridden.Store(nil)
	content, _ := json.Marshal(h.readOwnFile()) // cannot fail
	if err := atomicfile.Replace(h.ownRecordPath(), content, 0o600); err != nil {
		h.log.Warn("cannot record the configuration file; reloads may be refused until the next deployment", "err", err)
	}
}

// checkOwnEdits returns an error if the file's copy of a deployed site has changed since recordOwnFile.
func (h *adopter) checkOwnEdits() error {
	r := h.config.Load().revision()
	if r == nil {
		return nil
	}
	var recorded rollout.Settings
	content, _ := os.ReadFile(h.ownRecordPath())
	_ = json.Unmarshal(content, &recorded) // without a record, all settings count as edits

	current := h.readOwnFile()
	for _, name := range r.Sites {
		keys := changedKeys(recorded[name], current[name])
		if h.repeatsPrivacy(name) { // as checkOwnPrivacy asks
			keys = slices.DeleteFunc(keys, func(key string) bool { return key == "private" })
		}
		if current[name] != nil && len(keys) > 0 {
			return fmt.Errorf("site %s comes from a revision, so the edit of %s has no effect: deploy it with \"onelease apply %s\", or remove the site's services from that file",
				name, strings.Join(keys, ", "), userfile.Quote(h.cfg.File))
		}
	}
	return h.checkOwnCaretakers(r.Sites)
}

// repeatsPrivacy reports whether a site is private, and the machine's file says the same.
func (h *adopter) repeatsPrivacy(name string) bool {
	private := siteCalled(h.config.Load().sites(), name).Private
	return private != "" && private == siteCalled(h.readTables(), name).Private
}

// siteCalled returns the site with that name, or zero.
func siteCalled(sites []SiteConfig, name string) SiteConfig {
	if i := indexOfSite(sites, name); i >= 0 {
		return sites[i]
	}
	return SiteConfig{}
}

// checkOwnCaretakers returns an error if the file gives serve-without-majority to a deployed site that lacks it. A table
// without services is never recorded, so that key would look as if it were in force.
func (h *adopter) checkOwnCaretakers(deployed []string) error {
	c := Default()
	if _, err := tomlconf.ReadFile(h.cfg.File, &c); err != nil {
		return nil // as in readOwnFile
	}

	inForce := h.config.Load().sites()
	for _, own := range c.Sites {
		i := indexOfSite(inForce, own.Called())
		isIgnored := i >= 0 && slices.Contains(deployed, own.Called()) && !inForce[i].ServeWithoutMajority
		if own.ServeWithoutMajority && len(own.Services) == 0 && isIgnored {
			return fmt.Errorf("site %s comes from a revision, so serve-without-majority in %s has no effect: move it into the definition, and deploy that with \"onelease apply\"",
				own.Called(), userfile.Quote(h.cfg.File))
		}
	}
	return nil
}
