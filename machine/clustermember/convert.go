package clustermember

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/balancer/sealedkeys"
	"github.com/onelease/onelease/balancer/solo"
	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/dirlock"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
)

// A singleSite is a site as a single balancer has left it.
type singleSite struct {
	name  string
	keys  *i2p.Keys
	state *ledger.State
}

// stageConversion creates a cluster of one that continues the configured sites. It does so by
// restoring their states as a backup.
func (m *Machine) stageConversion(_ context.Context, staging string) error {
	var sites []singleSite
	for _, s := range m.cfg.Sites {
		if s.Dir != m.cfg.Dir && userfile.Exists(s.Dir) { // the Machine has locked its own directory
			lock, err := dirlock.Lock(s.Dir)
			if err != nil {
				return err
			}
			defer lock.Close()
		}
		single, err := m.readSingle(s)
		if err == nil && len(sites) > 0 {
			err = controlplane.CheckDestination(s.Name, single.keys)
		}
		if err == nil {
			stored := privacy.AuthOf(single.state, single.keys.Destination.Hash())
			err = privacy.CheckKeys(single.keys, cmp.Or(s.Privacy.Auth, stored))
		}
		if err == nil && !m.cfg.OwnRouters && single.state.Destination(single.keys.Destination.Hash()).Private() {
			err = privacy.ErrStockRouters
		}
		if err != nil {
			return userfile.Mistake(fmt.Errorf("site %s: %w", s.Name, err))
		}
		sites = append(sites, single)
	}
	init := controlplane.InitConfig{
		Dir:     staging,
		ID:      cmp.Or(m.cfg.Name, newName()),
		Address: m.cfg.Address,
		Keys:    sites[0].keys,
		Secret:  m.cfg.Secret,
	}
	if err := init.Check(); err != nil {
		return userfile.Mistake(err)
	}
	for i, s := range sites {
		m.continueInCluster(s, init.ID, m.cfg.Sites[i].Tunnels)
		if err := s.addBlocks(m.cfg.Sites[i].Dir); err != nil {
			return err
		}
	}
	backup, err := backupOf(sites)
	if err != nil {
		return err
	}
	if err := create(init, backup, sites[0].name); err != nil {
		return err
	}
	m.first = sites[0].keys
	m.log.Info("cluster created", "machine", init.ID, "sites", len(sites), "hint", "add machines with \"onelease cluster invite\"")
	for _, s := range m.cfg.Sites {
		if path := filepath.Join(s.Dir, assembly.KeysFile); m.cfg.Secret != nil && userfile.Exists(path) {
			m.log.Warn("unencrypted key file is no longer needed", "file", path, "hint", "move it off this machine")
		}
	}
	return nil
}

// readSingle reads a site's keys and state, and generates the keys of a new site.
func (m *Machine) readSingle(s Site) (single singleSite, err error) {
	if s.KeysErr != nil {
		return single, s.KeysErr
	}
	if err := m.continueSingle(s); err != nil {
		return single, err
	}

	single.name = s.Name
	single.state, err = solo.Read(s.Dir)
	if err != nil {
		return single, err
	}
	single.keys, err = s.localKeys()
	if err != nil || single.keys != nil {
		return single, err
	}
	if len(single.state.Destinations) > 0 {
		return single, fmt.Errorf("%s has the state of a Destination but not its keys: name their file with --keys or keys", s.Dir)
	}
	single.keys, err = i2p.GenerateKeys()
	if err != nil {
		return single, err
	}
	return single, m.keepGenerated(s, single.keys)
}

// continueInCluster changes a site's state to what a cluster needs: the frontends get their new
// names, and the tunnel settings become the policy.
func (m *Machine) continueInCluster(s singleSite, machine string, tunnels Tunnels) {
	hash := s.keys.Destination.Hash()
	d := s.state.Destination(hash)
	if len(s.state.Destinations) > 0 {
		d.LastPublished = afterExit(d.LastPublished)
	}
	if m.cfg.OwnRouters {
		d.Epoch = ctlwire.FirstOwnerEpoch(d.Epoch)
	}
	policy := tunnels.policy()
	d.Policy = &policy
	d.Merged = ledger.Record{}
	d.Own = nil
	s.state.Destinations[hash] = d
	frontends := map[string]ledger.Frontend{}
	for router, f := range s.state.Frontends {
		stock := f.Roles != (ledger.Roles{}) // on Onelease routers only drains are recorded
		if slices.Contains(m.cfg.Routers, router) && !(stock && m.cfg.OwnRouters) {
			f.Name = frontendName(machine, router)
			f.Pool = ledger.Pool{}
			frontends[f.Name] = f
		}
	}
	s.state.Frontends = frontends
}

// addBlocks adds the visitors that are blocked in a site's directory to its state.
func (s singleSite) addBlocks(dir string) error {
	blocks, err := assembly.ReadBlocks(dir)
	if current := blocks.Current(); len(current) > 0 {
		hash := s.keys.Destination.Hash()
		d := s.state.Destination(hash)
		d.Blocks = current
		s.state.Destinations[hash] = d
	}
	return err
}

// afterExit returns a date that is no earlier than published, nor than any date that a process
// could have used until now. A state may be an old copy, whose original has only just stopped.
func afterExit(published uint32) uint32 {
	return max(published, uint32(time.Now().Add(assembly.MaxExitLead).Unix()))
}

// The state versions that a cluster needs for a policy and drains, and for added Destinations.
const policyVersion, destinationsVersion = 3, 4

// backupOf merges the states of several sites into a backup, with sites[0] as the first Destination.
func backupOf(sites []singleSite) (*raftstate.Backup, error) {
	state := ledger.New()
	state.Version = policyVersion
	state.Frontends = sites[0].state.Frontends
	backup := &raftstate.Backup{State: state, SealedKeys: map[i2p.Hash][]byte{}}
	for i, s := range sites {
		hash := s.keys.Destination.Hash()
		d := s.state.Destination(hash)
		if i > 0 {
			sealed, err := sealedkeys.Seal(sites[0].keys, s.keys)
			if err != nil {
				return nil, err
			}
			d.Name = s.name
			d.Frontends = s.state.Frontends
			state.Version = max(state.Version, destinationsVersion)
			backup.SealedKeys[hash] = sealed
		}
		if len(d.Blocks) > 0 {
			state.Version = max(state.Version, ledger.BlocksVersion)
		}
		if d.Private() {
			state.Version = max(state.Version, ledger.PrivacyVersion)
		}
		state.Generation = max(state.Generation, s.state.Generation)
		state.Destinations[hash] = d
	}
	return backup, nil
}

// create makes a balancer's directory for a new cluster, which begins with the state in backup.
func create(init controlplane.InitConfig, backup *raftstate.Backup, firstSite string) error {
	if err := controlplane.Init(init); err != nil {
		return err
	}
	info, err := nodedir.Read(init.Dir)
	if err != nil {
		return err
	}
	backup.Cluster = info.Cluster
	info.FirstSite = firstSite
	if err := info.Write(init.Dir); err != nil {
		return err
	}
	return controlplane.RestoreDir(init.Dir, backup)
}
