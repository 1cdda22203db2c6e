package setup

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/operator/setup/tunnelconf"
)

const (
	routerName   = "a"
	configHeader = "# Written by onelease setup, which keeps your changes. Apply them with: systemctl reload onelease-up@site\n"
	followsHint  = "# Sites that onelease apply has deployed change only through that command: see onelease apply --help\n"
)

// planSite creates or updates the configuration of onelease up. edgeAddress is valid if a new one must
// name it.
func (p *Plan) planSite(o Options, edgeAddress netip.AddrPort, files []string, tunnels []tunnelconf.Tunnel) error {
	path := p.host.path(configFile)
	old, err := readText(path)
	exists := !errors.Is(err, fs.ErrNotExist)
	if exists && err != nil {
		return err
	}
	var invited invitation
	if o.Join != "" {
		if invited, err = readInvitation(o.Join); err != nil {
			return err
		}
	}
	p.expected = invited.Revision
	if o.Restore != nil {
		if _, err := o.Restore.Open(o.Restore.FirstKeys, o.Restore.Secret); err != nil {
			return fmt.Errorf("--restore: %w", err)
		}
		p.expected = o.Restore.Manifest
	}
	if p.definition != nil {
		p.expected = &p.definition.Manifest
	}

	text := old
	if !exists {
		if text, err = p.newSites(o, invited, files, tunnels); err != nil {
			return err
		}
		text = p.addPage(p.localize(text, edgeAddress))
	}
	text = setKey(setKey(setKey(text, "cluster", o.Cluster), "listen", o.Listen), "name", o.Name)
	text, err = p.planFollowing(o, text, exists)
	if err == nil && o.Restore != nil {
		text, err = p.planRestore(o, text)
	}
	if err != nil {
		return err
	}
	cfg, err := p.decode(text)
	if err != nil {
		return err
	}
	if address := p.resumedCluster(cfg); address != "" {
		text = setKey(text, "cluster", address)
		cfg.Cluster = address
	}
	if p.definition != nil {
		if err := p.planDefinition(cfg); err != nil {
			return err
		}
	}
	if p.imports && !userfile.Exists(cfg.Dir) {
		p.add(newState{cfg.Dir})
	}
	if o.Join != "" {
		joins, err := p.planJoin(invited, cfg.Dir)
		if err != nil {
			return err
		}
		if joins {
			text = setKey(text, "join", p.host.path(tokenFile))
			cfg.Join = p.host.path(tokenFile)
		}
	}
	if err := p.adopt(cfg); err != nil {
		return err
	}
	if err := p.checkShared(o.Share); err != nil {
		return err
	}
	if o.Cluster != "" && o.Join == "" {
		p.noteLocalSites()
	}
	if !exists {
		p.add(&creation{path: path, content: text, mode: 0o640, owner: owner{p.host.admin.uid, p.host.service.gid}})
		return nil
	}
	if err := p.checkKept(o, cfg, invited); err != nil || text == old {
		return err
	}
	return p.addEdit(path, old, text)
}

// newSites returns the sites of a new configuration.
func (p *Plan) newSites(o Options, invited invitation, files []string, tunnels []tunnelconf.Tunnel) (string, error) {
	builtin, key, value := o.service()
	switch {
	case invited.Config != "" && builtin != "":
		return "", errors.New("the invitation has the cluster's sites: omit --proxy and --site")
	case o.Restore != nil:
		return p.restoredSites(o)
	case p.definition != nil:
		return p.withoutSites("", func(string) bool { return true })
	case invited.Revision != nil:
		return p.withoutSites(invited.Config, o.shares)
	case invited.Config != "":
		return p.omitLocalSites(invited.Config, o.Share)
	case builtin != "":
		if o.Join != "" {
			p.notef("a token names no sites: unless the cluster has one from --proxy or --site, this adds a site to it")
		}
		return fmt.Sprintf("\n[[service]]\nbuiltin = %q\nsettings = { %s = %q }\n", builtin, key, value), nil
	case o.Join != "":
		return "", errors.New("--join: a token does not say what to serve: use the output of onelease setup --invite, or add --proxy or --site")
	}
	return p.importTunnels(o, files, tunnels)
}

// service returns the built-in service that the options ask for, and its one setting.
func (o Options) service() (builtin, key, value string) {
	switch {
	case o.Proxy != "":
		return "proxy", "target", o.Proxy
	case o.Site != "":
		return "site", "root", o.Site
	}
	return "", "", ""
}

// importTunnels converts i2pd's server tunnels, and copies their keys. A tunnel with transient keys has
// no address to keep, and stays with i2pd.
func (p *Plan) importTunnels(o Options, files []string, tunnels []tunnelconf.Tunnel) (string, error) {
	skip := slices.Clone(o.Skip)
	found := false
	for _, t := range tunnels {
		transient := t.KeyFile == "" && t.Err == nil
		if t.Server && transient {
			skip = append(skip, t.Name)
		}
		found = found || (t.Server && !transient)
	}
	if !found {
		return "", errors.New("i2pd has no server tunnel to take over: give --proxy URL, --site DIR or --definition FILE for a new site, or --join for another machine's")
	}
	result, err := p.convert(files, append(skip, p.localTunnels(o, tunnels)...), o.Drop)
	if err != nil {
		return "", err
	}
	p.imports = true
	p.notes = append(p.notes, result.Notes...)
	for _, path := range slices.Sorted(maps.Keys(result.Keys)) {
		if err := p.copyKeys(path, result.Keys[path]); err != nil {
			return "", err
		}
	}
	for _, path := range slices.Sorted(maps.Keys(result.Clients)) {
		if err := p.copyClients(path, result.Clients[path]); err != nil {
			return "", err
		}
	}
	return result.TOML, nil
}

func (p *Plan) convert(files, skip, drop []string) (*tunnelconf.Result, error) {
	result, err := tunnelconf.Convert(tunnelconf.Options{
		Dir:        p.host.path(stateDir),
		OwnRouters: []upprocess.OwnRouter{{Name: routerName}},
		DataDir:    p.edge.Dir,
		CopyKeys:   p.host.path(etcDir),
		Skip:       skip,
		Drop:       drop,
		NoAdvice:   true,
	}, files...)
	if err != nil {
		return nil, fmt.Errorf("cannot take over i2pd's tunnels:\n%w", err)
	}
	return result, nil
}

func (p *Plan) copyClients(path, content string) error {
	if !userfile.Exists(path) {
		p.add(&creation{
			path:    path,
			content: content,
			mode:    0o600,
			owner:   p.host.service,
			secret:  "the clients of a private site",
		})
		return nil
	}
	if old, err := readText(path); err != nil || old != content {
		return fmt.Errorf("%s exists, and lists other clients: move it away", path)
	}
	return nil
}

func (p *Plan) copyKeys(path string, keys *i2p.Keys) error {
	if !userfile.Exists(path) {
		p.add(&creation{
			path:    path,
			content: string(keys.Bytes()),
			mode:    0o600,
			owner:   p.host.service,
			secret:  "a copy of the key of " + keys.Destination.Base32(),
		})
		return nil
	}
	if old, err := i2p.ReadKeyFile(path); err != nil || old.Destination.Hash() != keys.Destination.Hash() {
		return fmt.Errorf("%s exists, and is not the key of %s: move it away", path, keys.Destination.Base32())
	}
	return nil
}

var (
	tableHeader = regexp.MustCompile(`^\s*\[\[?\s*([\w.-]+)\s*\]\]?\s*(#.*)?\s*$`)
	keyLine     = regexp.MustCompile(`^\s*([\w-]+)\s*=`)
	// localKeys are the top-level keys that differ between the machines of a cluster.
	localKeys = []string{"dir", "follow-revisions", "cluster", "listen", "name", "join", "own-router", "admin", "admin-token-file", "admin-tls-cert", "admin-tls-key"}
)

// localize returns a configuration with this machine's directory and edge instead of its own.
func (p *Plan) localize(text string, edgeAddress netip.AddrPort) string {
	var kept strings.Builder
	table := ""
	for line := range strings.Lines(strings.TrimPrefix(strings.TrimPrefix(text, configHeader), followsHint)) {
		if m := tableHeader.FindStringSubmatch(line); m != nil {
			table = m[1]
		}
		key := keyLine.FindStringSubmatch(line)
		isLocalKey := table == "" && key != nil && slices.Contains(localKeys, key[1])
		if !isLocalKey && table != "own-router" {
			kept.WriteString(line)
		}
	}
	text = fmt.Sprintf("%sdir = %q\n\n%s\n\n[[own-router]]\nname = %q\nedge = %q\n",
		configHeader+followsHint, p.host.path(stateDir), strings.TrimSpace(kept.String()), routerName, p.edge.Dir)
	if edgeAddress.IsValid() {
		text += fmt.Sprintf("edge-address = %q\n", edgeAddress)
	}
	return text
}

// setKey returns a configuration in which a top-level key has the value, unless that is "".
func setKey(text, key, value string) string {
	if value == "" {
		return text
	}
	return setValue(text, key, strconv.Quote(value))
}

// setValue is like setKey, for a value in TOML.
func setValue(text, key, value string) string {
	lines := slices.Collect(strings.Lines(text))
	setting := key + " = " + value + "\n"
	at := 0
	for i, line := range lines {
		if tableHeader.MatchString(line) {
			break
		}
		switch m := keyLine.FindStringSubmatch(line); {
		case m == nil:
		case m[1] == key && strings.Contains(line, value):
			return text
		case m[1] == key:
			lines[i] = setting
			return strings.Join(lines, "")
		case m[1] == "dir":
			at = i + 1
		}
	}
	return strings.Join(slices.Insert(lines, at, setting), "")
}

// decode parses a configuration, and resolves the paths that setup uses as onelease up would.
func (p *Plan) decode(text string) (cfg upprocess.Config, err error) {
	cfg = upprocess.Default()
	if len(text) > tomlconf.MaxFile {
		return cfg, userfile.TooLarge(p.host.path(configFile), tomlconf.MaxFile, "configuration")
	}
	if err := tomlconf.Decode([]byte(text), &cfg); err != nil {
		return cfg, fmt.Errorf("%s: %w", p.host.path(configFile), err)
	}
	paths := []*string{&cfg.Dir, &cfg.Control, &cfg.Keys, &cfg.Clients}
	for i := range cfg.Sites {
		paths = append(paths, &cfg.Sites[i].Keys, &cfg.Sites[i].Clients)
	}
	for _, s := range cfg.AllSites() {
		for i := range s.Services {
			service := &s.Services[i]
			service.Program = service.CopiedProgram()
			paths = append(paths, &service.SettingsFile, &service.Program, &service.Files)
		}
	}
	for _, path := range paths {
		if *path != "" && !filepath.IsAbs(*path) {
			*path = filepath.Join(p.host.path(etcDir), *path)
		}
	}
	cfg.Control = cmp.Or(cfg.Control, backendprocess.ControlPath(cfg.Dir))
	return cfg, nil
}

// adopt checks the site's configuration, and records the values that the other steps need.
func (p *Plan) adopt(cfg upprocess.Config) (err error) {
	path := p.host.path(configFile)
	i := slices.IndexFunc(cfg.OwnRouters, func(r upprocess.OwnRouter) bool { return filepath.Clean(r.Edge) == filepath.Clean(p.edge.Dir) })
	if i < 0 {
		return fmt.Errorf("%s does not use %s as an edge: add it there, or move that file away", path, p.edge.Dir)
	}
	if text := cfg.OwnRouters[i].EdgeAddress; text != "" {
		p.edgeAddress, err = netip.ParseAddrPort(text)
		if err != nil {
			return fmt.Errorf("%s: edge-address: %w", path, err)
		}
	}
	// The edge is left out, because it is suitable only once the plan has been applied.
	cfg.OwnRouters = []upprocess.OwnRouter{{Name: routerName}}
	cfg.AllowDirect = true // for that placeholder, which never starts
	cfg.Plugins = cmp.Or(cfg.Plugins, p.host.path(pluginsDir))
	if err := cfg.Check(); err != nil {
		return fmt.Errorf("%s would be invalid: %w", path, err)
	}
	cfg, err = p.inForce(cfg)
	if err != nil {
		return err
	}
	p.socket = cfg.Control
	p.config = cfg
	for _, s := range cfg.AllSites() {
		if address := p.addressOf(s); address != (i2p.Hash{}) && !slices.Contains(p.destinations, address) {
			p.destinations = append(p.destinations, address)
		}
	}
	return nil
}

// checkKept refuses options that an existing configuration does not honor.
func (p *Plan) checkKept(o Options, cfg upprocess.Config, invited invitation) error {
	path := p.host.path(configFile)
	builtin, key, value := o.service()
	isWanted := func(s serviceset.Service) bool {
		settings, _ := s.ConfiguredSettings() // the configuration was checked
		return s.Builtin == builtin && settings[key] == value
	}
	if builtin != "" && !slices.ContainsFunc(cfg.Services, isWanted) {
		return fmt.Errorf("%s exists, and does not serve %s: edit that file, or move it away", path, value)
	}
	if invited.Config != "" || !p.site.enabled {
		p.notef("the sites in %s are kept; move that file away to have it written again", path)
	}
	if !p.usesToken {
		return nil
	}

	cluster, err := p.invitedConfig(invited)
	if err != nil {
		return err
	}
	return p.checkKeptSites(cluster, o.Drop)
}
