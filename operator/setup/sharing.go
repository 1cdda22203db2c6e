package setup

import (
	"fmt"
	"slices"
	"strings"

	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/operator/setup/tunnelconf"
)

// Every machine forwards a site's visitors to its own target. For anything but a web server, such as SSH or
// IRC, the same port of another machine is usually another server, which nobody meant to publish.

// localTunnels returns the names of the tunnels that a new cluster leaves with i2pd: those whose Destination
// has neither an HTTP tunnel nor one in o.Share. If that would leave no site, it returns none, and
// omitLocalSites keeps them on this machine.
func (p *Plan) localTunnels(o Options, tunnels []tunnelconf.Tunnel) (names []string) {
	candidates := slices.DeleteFunc(slices.Clone(tunnels), func(t tunnelconf.Tunnel) bool {
		return !t.Server || t.KeyFile == "" || slices.Contains(o.Skip, t.Name)
	})
	for _, t := range candidates {
		isShared := func(other tunnelconf.Tunnel) bool {
			wanted := other.HTTP || slices.Contains(o.Share, other.Name)
			return wanted && other.Destination == t.Destination
		}
		if !slices.ContainsFunc(candidates, isShared) {
			names = append(names, t.Name)
		}
	}
	if o.Cluster == "" || len(names) == len(candidates) {
		return nil
	}

	for _, name := range names {
		p.notef("tunnel [%s] is not HTTP, so it is kept out of the cluster; if every machine runs that server, add --share %s", name, userfile.Quote(name))
	}
	return names
}

// noteLocalSites names the sites that other machines will omit.
func (p *Plan) noteLocalSites() {
	for _, s := range p.config.AllSites() {
		if s.IsLocal() {
			p.notef("site %s forwards more than HTTP, so another machine serves it only if it joins with --share %[1]s", nameOf(s))
		}
	}
}

// omitLocalSites returns an invitation's configuration without the local sites, except those in share.
func (p *Plan) omitLocalSites(text string, share []string) (string, error) {
	cfg, err := p.decode(text)
	if err != nil {
		return "", err
	}
	isOmitted := func(s upprocess.SiteConfig) bool { return s.IsLocal() && !slices.Contains(share, nameOf(s)) }

	var flags []string
	for _, s := range cfg.AllSites() {
		if isOmitted(s) {
			flags = append(flags, "--share "+nameOf(s))
			p.notef("site %s forwards more than HTTP, so this machine does not serve it; if it runs that server too, add --share %[1]s", nameOf(s))
		}
	}
	if len(flags) == 0 {
		return text, nil
	}

	text = withoutSites(text, func(i int) bool { return i < len(cfg.Sites) && isOmitted(cfg.Sites[i]) })
	rest, err := p.decode(text)
	if err != nil || len(rest.AllSites()) == 0 || slices.ContainsFunc(rest.AllSites(), isOmitted) {
		return "", fmt.Errorf("--join: the cluster forwards more than HTTP, and joining would publish the same ports of this machine: if it runs the same servers, add %s",
			strings.Join(flags, " "))
	}
	return text, nil
}

// withoutSites returns a configuration without the [[site]] tables for whose index omit reports true.
func withoutSites(text string, omit func(int) bool) string {
	var kept strings.Builder
	index := -1
	inSite := false
	for line := range strings.Lines(text) {
		if m := tableHeader.FindStringSubmatch(line); m != nil {
			if m[1] == "site" {
				index++
			}
			inSite = index >= 0 && strings.HasPrefix(m[1]+".", "site.")
		}
		if !inSite || !omit(index) {
			kept.WriteString(line)
		}
	}
	return kept.String()
}

// checkShared refuses a name in share that Onelease will not serve on this machine.
func (p *Plan) checkShared(share []string) error {
	for _, name := range share {
		isTunnel := func(s serviceset.Service) bool { return s.Name == tunnelconf.ServiceName(name) }
		isSite := func(s upprocess.SiteConfig) bool {
			return nameOf(s) == name || slices.ContainsFunc(s.Services, isTunnel)
		}
		if !slices.ContainsFunc(p.config.AllSites(), isSite) {
			return fmt.Errorf("--share %s: %s would have no such site: check the name; setup adds no site to an existing file", name, p.host.path(configFile))
		}
	}
	return nil
}
