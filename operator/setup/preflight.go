package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/linkaddr"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/operator/doctor"
	"github.com/onelease/onelease/plugins/proxy"
	"github.com/onelease/onelease/plugins/site"
)

// Each restart of i2pd can cost recent visitors ten minutes, so the plan looks for the failures that can be
// known beforehand.

// dialTimeout limits a connection to a target or to another machine.
const dialTimeout = 5 * time.Second

// preflight returns all reasons why the unit would not serve its sites.
func (p *Plan) preflight(ctx context.Context) error {
	if !p.host.clockIsSynchronized() {
		p.notef("the clock is not synchronized, and I2P fails once it is a minute off: install systemd-timesyncd or chrony")
	}
	p.examineTargets(ctx)
	if p.Empty() {
		return nil
	}

	errs := []error{p.checkAddressPrograms(), p.checkListeners(), p.checkMembership(ctx)}
	for _, s := range p.config.AllSites() {
		for _, err := range append(p.checkServices(ctx, s), p.checkKeys(ctx, s)) {
			if err != nil {
				errs = append(errs, fmt.Errorf("site %s: %w", nameOf(s), err))
			}
		}
	}
	return errors.Join(errs...)
}

// examineTargets notes what the doctor finds about the proxies' targets. No finding stops the setup, since each is
// about another program, and a server tunnel has it too.
func (p *Plan) examineTargets(ctx context.Context) {
	var cfg doctor.Config
	for _, s := range p.config.AllSites() {
		for _, service := range s.Services {
			description, _ := service.Describe() // Config.Check has accepted the settings
			settings, _ := description.Open()
			if builtin, ok := settings.(*proxy.Service); ok {
				cfg.Services = append(cfg.Services, doctor.Service{Name: "site " + nameOf(s) + ", target " + builtin.Target, Settings: builtin})
			}
		}
	}
	if cfg.Services == nil {
		return
	}

	for _, result := range p.host.doctor(ctx, cfg).Results {
		if result.Fault != "" {
			p.notef("%s: %s: %s. %s", result.State, result.On, result.Found, result.Cure)
		}
	}
}

// unitPath is where systemd's units find programs. The caller's PATH may differ.
var unitPath = []string{"/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"}

// checkAddressPrograms checks that the unit of the link address can run, if the plan needs it.
func (p *Plan) checkAddressPrograms() (err error) {
	if !p.startsAddress() && !p.replacesAddress() {
		return nil
	}
	for _, program := range slices.Sorted(maps.Keys(linkaddr.Programs)) {
		hasProgram := func(dir string) bool { return userfile.Exists(p.host.path(filepath.Join(dir, program))) }
		if !slices.ContainsFunc(unitPath, hasProgram) {
			err = errors.Join(err, fmt.Errorf("this machine is behind a NAT, and its link address needs %s: run apt install %s", program, linkaddr.Programs[program]))
		}
	}
	return err
}

func (p *Plan) checkListeners() error {
	c := &p.config
	if isTCP := c.Admin != "" && !strings.HasPrefix(c.Admin, "unix:"); isTCP && !p.site.active {
		if err := p.host.listen(c.Admin); err != nil {
			return fmt.Errorf("admin in %s: %w", p.host.path(configFile), err)
		}
	}
	if c.Cluster == "" {
		return nil
	}

	address := cmp.Or(c.Listen, c.Cluster)
	_, port, _ := net.SplitHostPort(address) // Config.Check has accepted it
	member, _ := nodedir.Read(c.Dir)
	heldByUnit := p.site.active && member.Address != "" && (c.Listen != "" || strings.HasSuffix(member.Address, ":"+port))
	switch err := p.host.listen(address); {
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return fmt.Errorf("%s is not an address of this machine: correct it, start the VPN, or behind a NAT add --listen 0.0.0.0:%s", address, port)
	case errors.Is(err, syscall.EADDRINUSE) && heldByUnit:
	case err != nil:
		return fmt.Errorf("--cluster: %w", err)
	}
	return nil
}

// checkKeys checks a configured key file. A machine that joins gets its keys from the cluster.
func (p *Plan) checkKeys(ctx context.Context, s upprocess.SiteConfig) error {
	if s.Keys == "" {
		return nil
	}
	_, err := i2p.ReadKeyFile(s.Keys)
	if err == nil {
		err = i2p.CheckKeyFile(s.Keys)
		if err == nil {
			err = p.checkPath(ctx, s.Keys, "-r")
		}
	} else if content, planErr := p.readPlanned(s.Keys); errors.Is(err, fs.ErrNotExist) && planErr == nil {
		_, err = i2p.ParseKeys([]byte(content))
	}

	keysFromCluster := p.usesToken || p.isMember() || p.restoresCluster()
	if errors.Is(err, fs.ErrNotExist) && keysFromCluster {
		return nil
	}
	return err
}

func (p *Plan) checkServices(ctx context.Context, s upprocess.SiteConfig) (errs []error) {
	for _, service := range s.Services {
		errs = append(errs, p.checkPath(ctx, service.SettingsFile, "-r"), p.checkPath(ctx, service.Path, "-x"))
		errs = append(errs, p.checkPath(ctx, service.Program, "-r"), p.checkPath(ctx, service.Files, "-r"))
		description, _ := service.Describe() // Config.Check has accepted the settings
		settings, _ := description.Open()
		switch builtin := settings.(type) {
		case *site.Service:
			errs = append(errs, p.checkRoot(ctx, builtin.Root))
		case *proxy.Service:
			errs = append(errs, p.checkPath(ctx, builtin.TLSCA, "-r"), p.checkTarget(ctx, s, builtin.Target))
		}
	}
	return errs
}

func (p *Plan) checkRoot(ctx context.Context, root string) error {
	if err := p.checkPath(ctx, root, "-r"); err != nil {
		return err
	}
	if err := p.checkPath(ctx, root, "-x"); err != nil {
		return err
	}
	if entries, err := os.ReadDir(root); err == nil && len(entries) == 0 {
		return fmt.Errorf("%s is empty: put the site's files there first, or deploy them with onelease apply before you invite this machine", root)
	}
	return nil
}

// checkTarget connects to a proxy's target. Only a standby's application may be stopped.
func (p *Plan) checkTarget(ctx context.Context, s upprocess.SiteConfig, target string) error {
	u, err := url.Parse(target)
	if err != nil || u.Scheme == "udp" {
		return err
	}
	network, address := "tcp", net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), u.Scheme))
	if strings.HasPrefix(u.Scheme, "unix") {
		network, address = "unix", u.Path
		if err := p.checkPath(ctx, address, "-w"); err != nil {
			return err
		}
	}

	switch err := p.host.dial(ctx, network, address); {
	case err == nil:
	case len(s.OneAtATime) > 0 && !p.takesOver:
		p.notef("nothing accepts connections at %s, so this machine cannot serve site %s yet", target, nameOf(s))
	case p.imports:
		return fmt.Errorf("%w: start that server, or leave its tunnel with i2pd by --skip", err)
	default:
		return fmt.Errorf("%w: start that server first", err)
	}
	return nil
}

// checkPath checks that the unit can use an existing file, as the operator of test(1) describes.
func (p *Plan) checkPath(ctx context.Context, path, operator string) error {
	resolved, err := filepath.EvalSymlinks(path)
	if !filepath.IsAbs(path) || err != nil {
		return nil // Config.Check reports a missing file, unless the plan creates it
	}
	for _, name := range []string{path, resolved} {
		isParent := func(dir string) bool { return strings.HasPrefix(name+"/", strings.TrimSuffix(dir, "/")+"/") }
		if i := slices.IndexFunc(p.sandbox.hidden, isParent); i >= 0 && !slices.ContainsFunc(p.sandbox.bound, isParent) {
			return fmt.Errorf("the unit's sandbox hides %s: move %s to another place, such as /srv", p.sandbox.hidden[i], name)
		}
	}
	if !p.host.unitMay(ctx, operator, path, p.sandbox.groups) {
		return fmt.Errorf("the user onelease has no access to %s: change its mode or group, and those of its parents", path)
	}
	return nil
}
