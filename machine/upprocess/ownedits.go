package upprocess

import (
	"cmp"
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

// findFlagSites names the sites whose own services are not in the machine's file. That holds only at the start.
func (h *adopter) findFlagSites() (names []string) {
	written := h.readTables()
	for _, s := range h.cfg.tables() {
		if len(s.Services) > 0 && len(siteCalled(written, s.Called()).Services) == 0 {
			names = append(names, s.Called())
		}
	}
	return names
}

// checkOwnPrivacy returns an error if the machine's own file or flags describe a deployed site as less private than it
// is in next. After the loss of its directory, the machine would serve that description, and an older copy of the keys
// has no mark that prevents it. The map has the sites that are private regardless of next.
func (h *adopter) checkOwnPrivacy(next *Config, private map[string]string) error {
	tables := h.readTables()
	for _, cfg := range next.sites() {
		want := cmp.Or(cfg.Private, private[cfg.Name])
		isRevised := cfg.deployed || siteCalled(h.config.Load().sites(), cfg.Called()).deployed
		if want == "" || !isRevised {
			continue
		}

		own := siteCalled(tables, cfg.Called())
		if slices.Contains(h.flagSites, cfg.Called()) {
			loaded := siteCalled(next.tables(), cfg.Called())
			own.Services = loaded.Services
			own.Private = cmp.Or(own.Private, loaded.Private)
		}
		if len(own.Services) > 0 && own.Private != want {
			return fmt.Errorf("site %s is to stay private even if this machine loses its directory, but its own file or flags would then admit others: %s",
				cfg.Called(), h.advisePrivacy(cfg, want))
		}
	}
	return nil
}

func (h *adopter) advisePrivacy(cfg SiteConfig, kind string) string {
	switch file := userfile.Quote(h.cfg.File); {
	case h.cfg.File == "":
		return "restart onelease up with --private " + kind
	case cfg.Name == "":
		return fmt.Sprintf("set private = %q at the top of %s", kind, file)
	default:
		return fmt.Sprintf("set private = %q below name = %q in %s", kind, cfg.Name, file)
	}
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
