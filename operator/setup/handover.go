package setup

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/machine/sitestate"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/operator/setup/tunnelconf"
)

// A Destination passes from i2pd to Onelease in a takeover, and back in an undo. Either side may have been
// edited since the last time, so each plan compares the two.

// A handover collects the losses of a plan.
type handover struct {
	plan    *Plan
	drop    []string
	refused []string
}

// lose notes the losses that the operator has accepted, and records the others.
func (h *handover) lose(subject string, losses ...loss) {
	for _, l := range slices.Compact(losses) {
		if slices.Contains(h.drop, l.name) {
			h.plan.notef("%s: %s (--drop %s)", subject, l.text, l.name)
		} else {
			h.refused = append(h.refused, fmt.Sprintf("%s: %s; accept that with --drop %s", subject, l.text, l.name))
		}
	}
}

// err returns an error if any loss was not accepted.
func (h *handover) err(heading, remedy string) error {
	if len(h.refused) == 0 {
		return nil
	}
	return fmt.Errorf("%s:\n%s\n%s", heading, strings.Join(h.refused, "\n"), remedy)
}

// checkTakeover refuses to disable tunnels that protect a site better than Onelease's configuration does.
func (p *Plan) checkTakeover(o Options, files []string, tunnels []tunnelconf.Tunnel) error {
	var others []string
	for _, t := range tunnels {
		if t.Server && !slices.Contains(p.destinations, t.Destination) {
			others = append(others, t.Name)
		}
	}
	if !p.imports { // otherwise importTunnels has refused the options that Onelease lacks
		if _, err := p.convert(files, others, o.Drop); err != nil {
			return err
		}
	}

	offers, err := p.tunnelOffers(files, false)
	if err != nil {
		return err
	}
	h := handover{plan: p, drop: o.Drop}
	for _, tunnel := range offers {
		if !slices.Contains(p.destinations, tunnel.Keys.Destination.Hash()) {
			continue
		}
		theirs, ours, _, err := p.bothOffers(tunnel)
		if err != nil {
			return err
		}
		h.lose("site "+tunnel.Name, theirs.losses(ours)...)
	}
	return h.err("cannot take over i2pd's tunnels, because Onelease's sites differ from them",
		"or make them agree: edit the tunnels, or edit "+p.host.path(configFile)+" or move it away")
}

// checkReturn refuses to enable tunnels that protect a site less than Onelease does.
func (p *Plan) checkReturn(drop []string) error {
	returning, err := p.returningOffers()
	if err != nil {
		return err
	}

	h := handover{plan: p, drop: drop}
	if err := p.readConfig(); err != nil && len(returning) > 0 {
		h.lose("the sites", uncheckedLoss(err))
	}
	var addresses []i2p.Hash
	for _, tunnel := range returning {
		addresses = append(addresses, tunnel.Keys.Destination.Hash())
		h.lose("site "+tunnel.Name, p.returnLosses(tunnel)...)
	}

	for _, s := range p.config.AllSites() {
		switch {
		case slices.Contains(addresses, p.addressOf(s)):
		case len(returning) == 0: // stopping is all that this undo can mean
			p.notef("this machine stops serving site %s", nameOf(s))
		default:
			h.lose("site "+nameOf(s), loss{"sites", "it would stop, because i2pd has no tunnel for it"})
		}
	}
	return h.err("cannot return the sites to i2pd, because its tunnels differ from them",
		"or first edit the commented tunnels to match, and begin each new line with the same mark")
}

func uncheckedLoss(err error) loss {
	return loss{"unchecked", fmt.Sprintf("any protection may be lost, because setup cannot read them: %v", err)}
}

func (p *Plan) returnLosses(tunnel tunnelconf.Offer) []loss {
	theirs, ours, stored, err := p.bothOffers(tunnel)
	if err != nil {
		return []loss{uncheckedLoss(err)}
	}
	if len(p.config.AllSites()) == 0 { // there is no configuration to compare
		ours.services = theirs.services
	}
	all := ours.losses(theirs)

	self, _ := nodedir.Read(p.config.Dir) // only a cluster chooses a machine
	if chosen := stored.Choice.Chosen; chosen != "" && chosen != self.Name {
		all = append(all, loss{"one-at-a-time", "its live copy is on machine " + chosen + ", and i2pd would serve this machine's data"})
	}
	return all
}

// readConfig sets p.config. If the file is missing or invalid, that has only the default directory.
func (p *Plan) readConfig() error {
	p.config = upprocess.Config{Dir: p.host.path(stateDir)}
	text, err := readText(p.host.path(configFile))
	if err != nil {
		return ignoreMissing(err)
	}

	cfg, err := p.decode(text)
	if err == nil {
		p.config, err = cfg.InForce()
	}
	return err
}

// returningOffers describes the Destinations that i2pd serves only once its tunnels are enabled.
func (p *Plan) returningOffers() ([]tunnelconf.Offer, error) {
	files, err := p.edge.TunnelFiles()
	if err != nil {
		return nil, err
	}
	after, err := p.tunnelOffers(files, true)
	before, _ := p.tunnelOffers(files, false) // after an error, all of them count
	return slices.DeleteFunc(after, func(next tunnelconf.Offer) bool {
		return slices.ContainsFunc(before, func(now tunnelconf.Offer) bool {
			return now.Keys.Destination.Hash() == next.Keys.Destination.Hash() && len(now.Services) == len(next.Services)
		})
	}), err
}

// tunnelOffers describes i2pd's tunnels. With enable, that includes those which setup has disabled.
func (p *Plan) tunnelOffers(paths []string, enable bool) ([]tunnelconf.Offer, error) {
	var files []tunnelconf.File
	for _, path := range paths {
		text, err := readText(path)
		if err == nil && enable {
			text, err = tunnelconf.Enable(path, text)
		}
		if err != nil {
			return nil, err
		}
		files = append(files, tunnelconf.File{Path: path, Text: text})
	}
	return tunnelconf.Offers(p.edge.Dir, files)
}

// bothOffers returns what i2pd and Onelease serve at a tunnel's Destination.
func (p *Plan) bothOffers(tunnel tunnelconf.Offer) (theirs, ours offer, stored sitestate.Stored, err error) {
	theirs.privacy = tunnel.Privacy
	theirs.services, err = servicesOf(tunnel.Services)
	if err == nil {
		stored, err = sitestate.Find(p.config.Dir, tunnel.Keys.Destination.Hash())
	}
	if err == nil {
		ours, err = p.siteOffer(tunnel.Keys, stored)
	}
	return theirs, ours, stored, err
}

// siteOffer combines a Destination's state and configuration as onelease up does.
func (p *Plan) siteOffer(keys *i2p.Keys, stored sitestate.Stored) (o offer, err error) {
	o.blocks = len(stored.Blocks)
	o.privacy, err = stored.Settings(keys)
	sites := p.config.AllSites()
	i := slices.IndexFunc(sites, func(s upprocess.SiteConfig) bool { return p.addressOf(s) == keys.Destination.Hash() })
	if err != nil || i < 0 {
		return o, err
	}

	clients, err := p.initialClients(sites[i])
	if err != nil {
		return o, err
	}
	o.privacy, err = o.privacy.With(privacy.Change{Auth: blind.Auth(sites[i].Private), Initial: clients})
	if err != nil {
		return o, fmt.Errorf("site %s: %w", nameOf(sites[i]), err)
	}
	o.services, err = servicesOf(sites[i].Services)
	return o, err
}

// initialClients reads a site's file of clients, which a machine that has joined lacks.
func (p *Plan) initialClients(s upprocess.SiteConfig) ([]privacy.Client, error) {
	if s.Clients == "" {
		return nil, nil
	}
	text, err := p.readPlanned(s.Clients)
	if err != nil {
		return nil, ignoreMissing(err)
	}
	return privacy.ParseClients(string(userfile.Text([]byte(text))))
}

// readPlanned returns the content that a file has, or that the plan creates it with.
func (p *Plan) readPlanned(path string) (string, error) {
	for _, c := range p.changes {
		if created, ok := c.(*creation); ok && created.path == path {
			return created.content, nil
		}
	}
	return readText(path)
}

func nameOf(s upprocess.SiteConfig) string { return cmp.Or(s.Name, upprocess.MainSite) }

// addressOf returns the Destination of one of p.config's sites, or zero if that has yet to be generated.
func (p *Plan) addressOf(s upprocess.SiteConfig) i2p.Hash {
	path := cmp.Or(s.Keys, filepath.Join(upprocess.SiteDir(p.config.Dir, s.Name), assembly.KeysFile))
	keys, err := i2p.ReadKeyFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		content, _ := p.readPlanned(path)
		keys, err = i2p.ParseKeys([]byte(content))
	}
	if err == nil {
		return keys.Destination.Hash()
	}

	if destination, err := clustermember.ServedDestination(p.config.Dir, nameOf(s)); err == nil {
		return destination.Hash()
	}
	return p.invitedSites[nameOf(s)]
}

// checkKeptSites refuses to join with a configuration that protects a site less than the invitation's.
func (p *Plan) checkKeptSites(invited upprocess.Config, drop []string) error {
	h := handover{plan: p, drop: drop}
	for _, theirs := range invited.AllSites() {
		for _, ours := range p.config.AllSites() {
			if nameOf(ours) == nameOf(theirs) {
				h.lose("site "+nameOf(ours), serviceLosses(theirs, ours)...)
			}
		}
	}
	return h.err("cannot join, because this machine's sites differ from the cluster's", "or move "+p.host.path(configFile)+" away")
}

// serviceLosses compares only protections, since machines may have different targets.
func serviceLosses(now, next upprocess.SiteConfig) []loss {
	before, beforeErr := servicesOf(now.Services)
	after, afterErr := servicesOf(next.Services)
	if err := cmp.Or(beforeErr, afterErr); err != nil {
		return []loss{uncheckedLoss(err)}
	}
	all := offer{services: before}.losses(offer{services: after})
	return slices.DeleteFunc(all, func(l loss) bool { return l.name == "services" })
}
