package upprocess

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"slices"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/balancer/solo"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/admission"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/backendprocess"
)

// PrivacySettings make one site private. Sites do not inherit them.
type PrivacySettings struct {
	Private string `toml:"private" value:"kind" example:"x25519" comment:"on Onelease routers, publish only encrypted LeaseSets, for good; the kind is x25519 or psk for a key per client, or address for none"`
	Clients string `toml:"clients" value:"file" example:"/etc/onelease/clients" comment:"with private: file of the first clients, a name and a key on each line, mode 0600; onelease client makes later changes"`
}

func (s *PrivacySettings) check(oneleaseRouters bool) error {
	auth := blind.Auth(s.Private)
	switch err := auth.Check(); {
	case err != nil:
		return tomlconf.At(fmt.Errorf("--private: %w", err), "private")
	case auth != "" && !oneleaseRouters:
		return tomlconf.At(privacy.ErrStockRouters, "private")
	case s.Clients != "" && !auth.HasClients():
		return tomlconf.At(errors.New("--clients requires --private x25519 or --private psk"), "clients")
	}
	return nil
}

// checkPrivacy validates the PrivacySettings of all sites.
func (c *Config) checkPrivacy() error {
	oneleaseRouters := len(c.OwnRouters) > 0
	for i, s := range c.Sites {
		if err := s.PrivacySettings.check(oneleaseRouters); err != nil {
			return inSite(err, i, s.Name)
		}
	}
	if c.Private != "" && len(c.Services) == 0 {
		return tomlconf.At(errors.New("--private without a service: sites do not inherit it; move it into a [[site]]"), "private")
	}
	return c.PrivacySettings.check(oneleaseRouters)
}

// maxClientsFile is the size limit of PrivacySettings.Clients, in bytes.
const maxClientsFile = 64 << 10

// read returns the settings with the content of their file. With optional, that may be missing.
func (s *PrivacySettings) read(optional bool) (privacy.Change, error) {
	change := privacy.Change{Auth: blind.Auth(s.Private)}
	if s.Clients == "" {
		return change, nil
	}
	info, err := os.Stat(s.Clients)
	if optional && errors.Is(err, fs.ErrNotExist) {
		return change, nil
	}
	if err == nil && change.Auth == blind.PSK {
		err = userfile.CheckPrivate(s.Clients, info)
	}
	var content []byte
	if err == nil {
		content, err = userfile.Read(s.Clients, maxClientsFile, "list of clients")
	}
	if err == nil {
		change.Initial, err = privacy.ParseClients(string(userfile.Text(content)))
	}
	if err == nil {
		_, err = privacy.Settings{}.With(change)
	}
	if err != nil {
		return change, userfile.Mistake(fmt.Errorf("--clients %s: %w", s.Clients, err))
	}
	return change, nil
}

// initialClients returns onelease.Config.Clients.
func (s *Site) initialClients() (all []onelease.Client) {
	for _, c := range s.privacy.Initial {
		all = append(all, onelease.Client{Name: c.Name, Key: c.Key.Base64()})
	}
	return all
}

// checkClients returns an error if the file of clients has been edited since the site's start, unless "onelease client"
// has made the same change.
func (s *Site) checkClients(ctx context.Context) error {
	cfg := s.config()
	file, err := cfg.PrivacySettings.read(true)
	if err != nil || file.Initial == nil || slices.Equal(file.Initial, s.privacy.Initial) {
		return nil // a file that cannot be read asks for no change
	}
	inForce, err := s.clientNames(ctx)
	if err != nil {
		return fmt.Errorf("list the clients: %w", err)
	}

	const remedy = "the file is read only once: use onelease client"
	for _, c := range s.privacy.Initial {
		if !slices.Contains(file.Initial, c) && slices.Contains(inForce, c.Name) {
			return fmt.Errorf("client %s was deleted or changed in %s, but %s revoke", c.Name, cfg.Clients, remedy)
		}
	}
	for _, c := range file.Initial {
		if !slices.Contains(s.privacy.Initial, c) && !slices.Contains(inForce, c.Name) {
			return fmt.Errorf("client %s was added to %s, but %s add", c.Name, cfg.Clients, remedy)
		}
	}
	return nil
}

func (s *Site) clientNames(ctx context.Context) ([]string, error) {
	if s.member == nil {
		return s.node.Clients()
	}
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	reply, err := s.member.ChangeClients(ctx, privacy.Change{})
	return reply.GetClients(), err
}

// checkClients refuses a reload that would ignore an edited file of clients.
func (p *Process) checkClients(ctx context.Context, next *Config) error {
	for _, cfg := range next.sites() {
		s := p.runningSite(cfg.Name)
		if s == nil || cfg.deployed {
			continue
		}
		if err := s.checkClients(ctx); err != nil {
			return s.wrap(err)
		}
	}
	return nil
}

// Privacy implements site.ProtectedPredecessor. The state can be read while its process runs.
func (r *predecessorSite) Privacy() (privacy.Settings, error) {
	state, err := solo.Read(r.dir)
	if err != nil {
		return privacy.Settings{}, fmt.Errorf("--replaces: %w", err)
	}
	return privacy.Read(r.keys, state)
}

// Blocks implements site.ProtectedPredecessor.
func (r *predecessorSite) Blocks() (admission.Blocks, error) { return assembly.ReadBlocks(r.dir) }

// serveClients lists or changes the clients of a site without a cluster.
func (s *Site) serveClients(w http.ResponseWriter, r *http.Request) {
	reply, err := s.changeClients(r.Context(), &nodepb.PrivacyRequest{Add: r.FormValue("add"), Revoke: r.FormValue("revoke")})
	backendprocess.Answer(w, reply, err)
}

func (s *Site) changeClients(ctx context.Context, request *nodepb.PrivacyRequest) (*nodepb.PrivacyReply, error) {
	change, err := privacy.ParseRequest(request)
	switch {
	case err != nil:
		return nil, err
	case s.node == nil:
		return nil, errors.New("a cluster's leader keeps the clients: give the machine's --dir")
	case s.retirement.status() != nil:
		return nil, errors.New("another process has taken the site over: give its --dir")
	}
	b := assembly.SiteOf(s.node).Balancer()
	settings, err := b.ChangePrivacy(ctx, change)
	return settings.Reply(b.Status().GetPrivateAddress()), err
}

// ChangeClients sends a request to the process at a control socket. Its Destination names a site.
func ChangeClients(ctx context.Context, control string, r *nodepb.PrivacyRequest) (*nodepb.PrivacyReply, error) {
	query := url.Values{"site": {r.GetDestination()}, "add": {r.GetAdd()}, "revoke": {r.GetRevoke()}}
	reply := new(nodepb.PrivacyReply)
	return reply, backendprocess.Command(ctx, control, http.MethodPost, "/clients?"+query.Encode(), reply)
}

// SiteNames returns the names of the process's sites.
func (s Status) SiteNames() (names []string) {
	for _, site := range s.Sites {
		names = append(names, site.Name)
	}
	return names
}

var _ assembly.ProtectedPredecessor = (*predecessorSite)(nil)

// makePrivate applies the setting private to the running sites.
func (h *adopter) makePrivate(ctx context.Context, next *Config) error {
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	for _, cfg := range next.sites() {
		s := h.runningSite(cfg.Name)
		if s == nil || cfg.Private == "" || h.authOf(s) == blind.Auth(cfg.Private) {
			continue
		}

		change, err := cfg.PrivacySettings.read(next.mayLackKeys())
		switch {
		case err != nil:
		case s.member != nil:
			_, err = s.member.ChangeClients(ctx, change)
		default:
			_, err = assembly.SiteOf(s.node).Balancer().ChangePrivacy(ctx, change)
			s.markKeyFiles(s.storedAuth())
		}
		if err != nil {
			return fmt.Errorf("make site %s private: %w", s.Name(), err)
		}
	}
	return nil
}

// authOf returns how a running site is private, or "".
func (h *adopter) authOf(s *Site) blind.Auth {
	if s.member != nil {
		return privacy.AuthOf(h.machine.Store().State(), s.member.Destination().Hash())
	}
	return s.storedAuth()
}

// privateSites returns how each running site is private, by SiteConfig.Name.
func (h *adopter) privateSites() map[string]string {
	all := map[string]string{}
	for _, cfg := range h.config.Load().sites() {
		if s := h.runningSite(cfg.Name); s != nil {
			all[cfg.Name] = string(h.authOf(s))
		}
	}
	return all
}

// storedAuth returns how a site without a cluster is private according to its directory, or "".
func (s *Site) storedAuth() blind.Auth {
	hash, err := i2p.ParseBase32(s.b32)
	if err != nil {
		return "" // the keys have yet to be generated
	}
	dir := s.dir
	if predecessor, ok := s.replaces.(*predecessorSite); ok && !s.hasState() {
		dir = predecessor.dir
	}

	state, err := solo.Read(dir)
	if err != nil {
		return "" // the start reports that
	}
	return privacy.AuthOf(state, hash)
}

// markKeyFiles makes a private site's key files say so, and reports whether they do. Otherwise the site starts only
// with the setting private.
func (s *Site) markKeyFiles(auth blind.Auth) bool {
	hash, err := i2p.ParseBase32(s.b32)
	if auth == "" || err != nil {
		return false
	}

	for _, path := range []string{s.keysFile(), s.config().Keys} {
		if !userfile.Exists(path) {
			continue
		}
		if err := i2p.MarkKeyFile(path, hash, string(auth)); err != nil {
			s.log.Warn("key file does not say that its site is private", "err", err, "hint", "keep the setting private, and make copies with onelease key export --site")
			return false
		}
	}
	return true
}
