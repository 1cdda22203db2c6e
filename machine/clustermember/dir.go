package clustermember

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/balancer/sealedkeys"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/sitestate"
	"github.com/onelease/onelease/raftstate/ledger"
)

// A machine's directory is a balancer's directory, so that every cluster command accepts it. It also
// contains:
//
//	members/frontend-ROUTER/   the directory of each frontend
//	members/backend-SITE/      the directory of each backend
//	destination.dat, sites/    key files and caches, as without a cluster
//	new-cluster/               the balancer's files, until they are complete
const (
	membersName    = "members"
	frontendPrefix = "frontend-"
	backendPrefix  = "backend-"
	stagingName    = "new-cluster"
	raftName       = sitestate.RaftName
	sitesName      = sitestate.SitesName
)

// MainSite is the name of the site whose directory is the process's own.
const MainSite = "main"

func membersDir(dir string) string { return filepath.Join(dir, membersName) }

// SiteDir returns the directory of a [[site]] within its process's directory.
func SiteDir(dir, name string) string { return filepath.Join(dir, sitesName, name) }

// Is reports whether a machine runs, or has run, in dir.
func Is(dir string) bool { return userfile.Exists(membersDir(dir)) }

// FrontendName returns the name in the cluster of a router of the machine in dir. It returns any
// other name unchanged.
func FrontendName(dir, router string) string {
	if info, err := nodedir.Read(filepath.Join(membersDir(dir), frontendPrefix+router)); err == nil {
		return info.Name
	}
	return router
}

// newName returns a random name for a machine, which reveals nothing about it.
func newName() string {
	var id [3]byte
	rand.Read(id[:])
	return "m-" + hex.EncodeToString(id[:])
}

// prepareDir makes Config.Dir a balancer's directory unless it is one. The balancer's files are
// created in a staging directory and then moved, so that a start after a crash can either discard
// or complete them.
func (m *Machine) prepareDir(ctx context.Context) error {
	dir := m.cfg.Dir
	staging := filepath.Join(m.cfg.Dir, stagingName)
	if userfile.Exists(filepath.Join(dir, nodedir.FileName)) {
		return nil
	}
	// A complete join has used up a token. A conversion is repeated unless it has begun to move its
	// files, because the site may have run without a cluster since.
	staged := userfile.Exists(filepath.Join(staging, nodedir.FileName)) && !userfile.Exists(filepath.Join(staging, raftName))
	if !staged {
		if err := checkNeverMember(dir); err != nil {
			return err
		}
		if err := os.RemoveAll(staging); err != nil {
			return err
		}
		stage := m.stageConversion
		switch {
		case m.cfg.Token != nil:
			stage = m.stageJoin
		case m.cfg.mayBeReinstalled():
			stage = m.stageProvisional
		}
		if err := stage(ctx, staging); err != nil {
			return errors.Join(err, os.RemoveAll(staging))
		}
	}
	if err := commit(staging, dir); err != nil {
		return fmt.Errorf("move the cluster's files into %s: %w", dir, err)
	}
	return nil
}

// checkNeverMember refuses the directory of a machine that has lost its node.json, which would otherwise begin a second
// cluster without the first one's protections.
func checkNeverMember(dir string) error {
	_, err := nodedir.Read(dir)
	if errors.Is(err, pki.ErrDamaged) {
		return err
	}
	if userfile.Exists(filepath.Join(dir, raftName, ledger.RaftFile)) {
		return pki.Damaged(fmt.Errorf("%s has a cluster's state, but no %s: %w", dir, nodedir.FileName, fs.ErrNotExist), "")
	}
	return nil
}

// stagedNames returns the names of the staged files, in the order in which they must move. The Raft state goes first,
// because from then on a single balancer refuses the directory. node.json goes last, because it marks that as complete.
func stagedNames(staging string) ([]string, error) {
	entries, err := os.ReadDir(staging)
	if err != nil {
		return nil, err
	}
	names := []string{raftName}
	for _, entry := range entries {
		if name := entry.Name(); name != raftName && name != nodedir.FileName && name != provisionalName {
			names = append(names, name)
		}
	}
	return append(names, nodedir.FileName), nil
}

// commit moves the files from staging to dir.
func commit(staging, dir string) error {
	info, err := nodedir.Read(staging)
	if err != nil {
		return err
	}
	names, err := stagedNames(staging)
	if err != nil {
		return err
	}
	for _, name := range names {
		to := filepath.Join(dir, name)
		if name == assembly.KeysFile {
			to = FirstKeysFile(dir, info.FirstSite)
		}
		if err := os.MkdirAll(filepath.Dir(to), 0o700); err != nil {
			return err
		}
		if err := atomicfile.Move(filepath.Join(staging, name), to); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// FirstKeysFile returns the key file of the cluster's first Destination, given the name of its site.
func FirstKeysFile(dir, site string) string {
	return filepath.Join(firstSiteDir(dir, nodedir.Info{FirstSite: site}), assembly.KeysFile)
}

// firstSiteDir returns the directory for the key file of the cluster's first Destination.
func firstSiteDir(dir string, info nodedir.Info) string {
	if name := cmp.Or(info.FirstSite, MainSite); name != MainSite {
		return SiteDir(dir, name)
	}
	return dir
}

// removeLeftovers completes a conversion or a join. It removes the single balancers' states, which the
// cluster's state has replaced, and then the staging directory. A site that is configured only later keeps
// its state for addFormerState.
func (m *Machine) removeLeftovers() error {
	staging := filepath.Join(m.cfg.Dir, stagingName)
	if !userfile.Exists(staging) {
		return nil
	}

	for _, s := range m.cfg.Sites {
		if err := sitestate.Remove(s.Dir); err != nil {
			return err
		}
	}
	return os.RemoveAll(staging)
}

// joinTimeout limits the exchange of a token.
const joinTimeout = 30 * time.Second

// stageJoin exchanges the token for a balancer's directory and the first Destination's keys.
func (m *Machine) stageJoin(ctx context.Context, staging string) error {
	for _, s := range append([]Site{{Dir: m.cfg.Dir}}, m.cfg.Sites...) {
		if userfile.Exists(filepath.Join(s.Dir, ledger.SoloFile)) || userfile.Exists(filepath.Join(s.Dir, assembly.KeysFile)) {
			return userfile.Mistake(fmt.Errorf("--join: %s already holds a site: join with a new directory, or omit --join to make that site a cluster", s.Dir))
		}
	}
	token, err := m.cfg.Token()
	if err != nil {
		return err
	}
	m.joined = true
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	err = controlplane.Join(ctx, controlplane.JoinConfig{
		Dir:     staging,
		Token:   token,
		Address: m.cfg.Address,
		Name:    cmp.Or(m.cfg.Name, newName()),
		Dial:    m.cfg.Network.Dial,
		StoreKeys: func(keys *i2p.Keys) error {
			m.first = keys
			if m.cfg.Secret != nil {
				return keystore.Create(filepath.Join(staging, sealedkeys.FirstFile), keys, m.cfg.Secret)
			}
			return i2p.WriteKeyFile(filepath.Join(staging, assembly.KeysFile), keys, i2p.KeyBinary)
		},
	})
	if errors.Is(err, controlplane.ErrRefused) || errors.Is(err, controlplane.ErrInvalid) {
		return userfile.Mistake(err)
	}
	return err
}
