package setup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/statedir"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/sitestate"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
)

// The state directory outlives an undo and an interrupted setup, so each plan takes it into account.

func (p *Plan) isMember() bool {
	return !p.usesToken && userfile.Exists(filepath.Join(p.config.Dir, nodedir.FileName))
}

// resumedCluster returns the setting cluster for a configuration that lacks it although its directory has
// become a member, and otherwise "".
func (p *Plan) resumedCluster(cfg upprocess.Config) string {
	member, err := nodedir.Read(cfg.Dir)
	if err != nil || cfg.Cluster != "" {
		return ""
	}
	p.notef("an earlier setup has made %s a cluster, which it stays", cfg.Dir)
	return member.Address
}

// checkMembership checks that the machine can join its cluster, or return to it.
func (p *Plan) checkMembership(ctx context.Context) error {
	if p.usesToken {
		return p.checkJoin(ctx)
	}
	dir := p.config.Dir
	member, err := nodedir.Read(dir)
	switch {
	case err != nil:
		return ignoreMissing(err)
	case p.config.Name != "" && p.config.Name != member.Name:
		return fmt.Errorf("--name %s: this machine is %s in its cluster, and cannot be renamed", p.config.Name, member.Name)
	case p.imports && !member.First:
		return fmt.Errorf("an earlier setup has joined %s to a cluster: repeat it with --join, or move that directory away", dir)
	case p.site.active:
		return nil
	}

	missing, err := p.missingMajority(ctx, member.Name)
	if err != nil || len(missing) == 0 {
		return err
	}
	problem := "this machine is still in a cluster, which has no majority without " + strings.Join(missing, " or ")
	if p.takesOver {
		return errors.New(problem + ": run setup there first; if they are gone for good, run onelease cluster recover here, and then setup again")
	}
	p.notef("%s: the sites are served once setup has run there too", problem)
	p.awaitsOthers = true
	return nil
}

// missingMajority returns the voters that cannot be reached, unless the others are a majority.
func (p *Plan) missingMajority(ctx context.Context, self string) (missing []string, err error) {
	leave, err := statedir.Enter(p.config.Dir, false)
	if err != nil {
		return nil, err
	}
	members, err := raftstate.ReadMembers(filepath.Join(p.config.Dir, sitestate.RaftName), self)
	if err = errors.Join(err, leave()); err != nil {
		return nil, err
	}

	voters := slices.DeleteFunc(members, func(m raftstate.Member) bool { return !m.Voter })
	for _, m := range voters {
		if m.ID != self && p.host.dial(ctx, "tcp", m.Addr) != nil {
			missing = append(missing, m.ID+" ("+m.Addr+")")
		}
	}
	if 2*len(missing) < len(voters) {
		return nil, nil
	}
	return missing, nil
}

// checkJoin checks that the directory is free, and that the machines of the invitation can be reached.
func (p *Plan) checkJoin(ctx context.Context) error {
	for _, s := range append(p.config.AllSites(), upprocess.SiteConfig{}) {
		dir := upprocess.SiteDir(p.config.Dir, s.Name)
		holdsSite := userfile.Exists(filepath.Join(dir, ledger.SoloFile)) || userfile.Exists(filepath.Join(dir, assembly.KeysFile))
		if holdsSite && !p.rejoins {
			return fmt.Errorf("--join: %s holds the keys and state of this machine's own sites: run onelease setup --undo, and move it away", p.config.Dir)
		}
	}

	var errs []error
	for _, address := range p.peers {
		if address == p.config.Cluster {
			return fmt.Errorf("--cluster %s is the address of a member: choose another, or run onelease cluster remove for that member, and invite again", address)
		}
		if err := p.host.dial(ctx, "tcp", address); err != nil {
			errs = append(errs, err)
			p.notef("the machine at %s cannot be reached", address)
		}
	}
	if 2*len(errs) > len(p.peers) {
		return fmt.Errorf("--join: cannot reach the cluster: check that its machines run, and the VPN and the firewalls between: %w", errors.Join(errs...))
	}
	return nil
}

// planRejoin sets the directory of a former member aside. Its services' data would be left behind there,
// which only the operator may decide.
func (p *Plan) planRejoin(dir string) error {
	data, _ := filepath.Glob(filepath.Join(plugindata.ServicesDir(dir), "*", "*")) // the patterns are valid
	more, _ := filepath.Glob(filepath.Join(plugindata.ServicesDir(upprocess.SiteDir(dir, "*")), "*", "*"))
	if p.site.active || len(data)+len(more) > 0 {
		return fmt.Errorf("--join: the cluster no longer lists this machine: run onelease setup --undo, and move %s away, which holds its keys and its plugins' data", dir)
	}

	aside := dir + ".former"
	for n := 2; userfile.Exists(aside); n++ {
		aside = dir + ".former." + strconv.Itoa(n)
	}
	p.add(setAside{dir, aside})
	p.rejoins = true
	return nil
}

// A setAside renames the directory of a former member.
type setAside struct{ dir, aside string }

func (s setAside) describe() []string {
	return []string{"move " + s.dir + " to " + s.aside + ", because the cluster no longer lists it; it holds keys"}
}

func (s setAside) apply() error { return atomicfile.Move(s.dir, s.aside) }

// revert leaves a directory that has joined meanwhile.
func (s setAside) revert() error {
	if userfile.Exists(s.dir) {
		return nil
	}
	return atomicfile.Move(s.aside, s.dir)
}

// A newState removes, in a rollback, the directory that the unit has created for imported tunnels. It holds
// nothing but copies, and would bind the next setup to this one's options.
type newState struct{ dir string }

func (s newState) describe() []string { return []string{"keep the state in " + s.dir} }
func (s newState) revert() error      { return os.RemoveAll(s.dir) }

func (s newState) apply() error {
	if userfile.Exists(s.dir) {
		return fmt.Errorf("%s has appeared since the plan was shown: run setup again", s.dir)
	}
	return nil
}
