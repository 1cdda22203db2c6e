package clustermember

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/balancer/sealedkeys"
	"github.com/onelease/onelease/balancer/solo"
	"github.com/onelease/onelease/cluster/accesslist"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/raftstate/statepb"
)

// singleNode is BackupInfo.Node in the backup of a process without a cluster.
const singleNode = "up"

// BackupSingle returns a backup of the sites of a process without a cluster. It has the format of a
// cluster's backup, with the first site as the first Destination. The main site has no name.
func BackupSingle(sites []Site) (*raftstate.Backup, error) {
	var singles []singleSite
	for _, s := range sites {
		keys, err := s.localKeys()
		if err == nil && keys == nil {
			err = fmt.Errorf("%s is missing", filepath.Join(s.Dir, assembly.KeysFile))
		}
		if err != nil {
			return nil, err
		}
		state, err := solo.Read(s.Dir)
		if err != nil {
			return nil, err
		}
		single := singleSite{s.Name, keys, state}
		if err := single.addBlocks(s.Dir); err != nil {
			return nil, err
		}
		singles = append(singles, single)
	}
	backup, err := backupOf(singles)
	if err != nil {
		return nil, err
	}
	backup.Node = singleNode
	backup.Created = time.Now()
	backup.Origin = &statepb.BackupOrigin{Destination: singles[0].keys.Destination.Bytes(), FirstSite: singles[0].name}
	return backup, nil
}

// WithRetired adds the sites of a process without a cluster that are no longer served, but whose keys and state are
// in its directory.
func WithRetired(dir string, served []Site) []Site {
	candidates := []Site{{Name: MainSite, Dir: dir}}
	entries, _ := os.ReadDir(SiteDir(dir, "")) // there may be none
	for _, entry := range entries {
		candidates = append(candidates, Site{Name: entry.Name(), Dir: SiteDir(dir, entry.Name())})
	}

	all := slices.Clone(served)
	for _, s := range candidates {
		keys, err := s.localKeys()
		if err != nil || keys == nil || controlplane.CheckDestination(s.Name, keys) != nil {
			continue
		}
		isIncluded := func(other Site) bool {
			otherKeys, _ := other.localKeys() // BackupSingle reports the error
			return cmp.Or(other.Name, MainSite) == s.Name || otherKeys == nil || otherKeys.Destination.Hash() == keys.Destination.Hash()
		}
		if _, err := solo.Read(s.Dir); err == nil && !slices.ContainsFunc(all, isIncluded) {
			all = append(all, s)
		}
	}
	return all
}

// IsSingle reports whether BackupSingle made the backup.
func IsSingle(backup *raftstate.Backup) bool { return backup.Cluster == "" && backup.Origin != nil }

// A Restoration writes a backup to a directory that has no state, after everything was lost.
type Restoration struct {
	Dir    string
	Backup *raftstate.Backup
	// Keys are the first Destination's. If they are nil, Secret must open those in the backup.
	// With both, the keys are stored encrypted with Secret.
	Keys   *i2p.Keys
	Secret *keystore.Secret
	// Name and Address describe the cluster's new first balancer. They default to those of the
	// balancer that wrote the backup.
	Name, Address string
	// Dial connects to the backup's machines, none of which may be running. If it is nil, they are not asked.
	Dial controlplane.DialFunc
	// HasData has the sites that had data, by name. It is true if Fill restores all of that, and the new machine is then
	// chosen. Otherwise a cluster waits for the operator's choice.
	HasData map[string]bool
	// Fill, if set, writes further files to Dir. It is called after all checks, and before the state, with which a
	// process could start.
	Fill func() error

	// NewCA is set by Run if neither the backup nor Dir had the cluster's CA, so that all other
	// nodes must join again.
	NewCA bool
}

// Run restores the backup. An error that the operator must correct is a userfile.ErrMistake.
func (r *Restoration) Run() error {
	if err := r.Check(); err != nil {
		return err
	}
	if IsSingle(r.Backup) {
		return r.restoreSingle()
	}
	staging := filepath.Join(r.Dir, stagingName)
	if err := os.RemoveAll(staging); err != nil {
		return err
	}
	err := r.stageCluster(staging)
	if err == nil && r.Dial != nil && !r.NewCA { // without the CA no machine would answer
		err = controlplane.CheckLost(staging, r.Backup, r.Dial)
	}
	if err == nil {
		err = r.fill()
	}
	if err == nil {
		err = commit(staging, r.Dir)
	}
	return errors.Join(err, os.RemoveAll(staging))
}

func (r *Restoration) fill() error {
	if r.Fill == nil {
		return nil
	}
	return r.Fill()
}

// Check validates r, and finds the keys. It writes nothing.
func (r *Restoration) Check() error {
	if err := r.check(); err != nil {
		return userfile.Mistake(err)
	}
	return nil
}

func (r *Restoration) check() (err error) {
	origin := r.Backup.Origin
	for _, name := range []string{nodedir.FileName, raftName, ledger.SoloFile, sitesName} {
		if userfile.Exists(filepath.Join(r.Dir, name)) {
			return fmt.Errorf("%s already holds a site or a node (%s): restore into a new directory", r.Dir, name)
		}
	}
	r.Name = cmp.Or(r.Name, r.Backup.Node)
	r.Address = cmp.Or(r.Address, origin.GetAddress())
	switch single := IsSingle(r.Backup); {
	case single && (r.Address != "" || r.Name != singleNode):
		return errors.New("the backup is of a site without a cluster, which has no name or address: leave those out")
	case single && r.Secret != nil:
		return errors.New("the backup is of a site without a cluster, which starts without a passphrase: give only --keys")
	case !single && r.Address == "":
		return errors.New("the backup does not record an address: give --address, at which other nodes reach the new balancer")
	case r.Keys != nil:
	case len(origin.GetSealedKeys()) == 0:
		return errors.New("the backup does not contain the first site's keys: name their file with --keys")
	case r.Secret == nil:
		return errors.New("the backup is encrypted: give its passphrase with --passphrase-file, or the first site's key file with --keys")
	default:
		r.Keys, err = OpenKeys(origin.GetSealedKeys(), r.Secret)
		if err != nil {
			return err
		}
	}
	if r.wrongKeys() {
		return fmt.Errorf("the keys are those of %s, which is not the backup's first site: name the right file with --keys", r.Keys.Destination.Base32())
	}
	if kept, err := (Site{Dir: r.Dir}).localKeys(); err != nil || (kept != nil && kept.Destination.Hash() != r.Keys.Destination.Hash()) {
		return cmp.Or(err, fmt.Errorf("%s holds the keys of another site: restore into a new directory", r.Dir))
	}
	return nil
}

// OpenKeys decrypts the content of a balancer's key file.
func OpenKeys(sealed []byte, secret *keystore.Secret) (*i2p.Keys, error) {
	dir, err := os.MkdirTemp("", "onelease-restore-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	path := filepath.Join(dir, sealedkeys.FirstFile)
	if err := keystore.WriteSealed(path, sealed); err != nil {
		return nil, err
	}
	keys, err := keystore.Open(path, secret)
	if errors.Is(err, keystore.ErrWrongSecret) {
		return nil, fmt.Errorf("%w: the %v does not open the backup's keys: give the right one, or the key file with --keys", keystore.ErrWrongSecret, secret)
	}
	return keys, err
}

func (r *Restoration) wrongKeys() bool {
	if origin := r.Backup.Origin; origin != nil {
		return !slices.Equal(origin.GetDestination(), r.Keys.Destination.Bytes())
	}
	state := r.Backup.State
	d, known := state.Destinations[r.Keys.Destination.Hash()]
	return d.Name != "" || (!known && len(state.Destinations) > 0)
}

// stageCluster creates the directory of a cluster's only balancer.
func (r *Restoration) stageCluster(staging string) error {
	forgetLostNodes(r.Backup.State)
	r.undrain()
	r.placeData()
	origin := r.Backup.Origin
	init := controlplane.InitConfig{Dir: staging, ID: r.Name, Address: r.Address, Keys: r.Keys, Secret: r.Secret}
	if err := init.Check(); err != nil {
		return userfile.Mistake(err)
	}
	ca, err := r.findCA(staging)
	if err != nil {
		return err
	}
	r.NewCA = ca == nil
	if r.NewCA {
		err = create(init, r.Backup, origin.GetFirstSite())
	} else {
		err = recreate(init, ca, r.Backup)
	}
	if err == nil {
		err = markRecovered(staging)
	}
	if err == nil {
		err = accesslist.Inherit(staging, origin.GetAccessLists())
	}
	switch {
	case err != nil || r.Secret != nil:
		return err
	case len(origin.GetSealedKeys()) > 0:
		return keystore.WriteSealed(filepath.Join(staging, sealedkeys.FirstFile), origin.GetSealedKeys())
	case origin.GetFirstSite() != "":
		keys := privacy.Mark(r.Keys, privacy.AuthOf(r.Backup.State, r.Keys.Destination.Hash()))
		return i2p.WriteKeyFile(filepath.Join(staging, assembly.KeysFile), keys, i2p.KeyBinary)
	}
	return nil
}

func markRecovered(dir string) error {
	info, err := nodedir.Read(dir)
	if err != nil {
		return err
	}
	info.Recovered = time.Now().Unix()
	return info.Write(dir)
}

// findCA returns the cluster's CA from the backup, or else from the directory, where the operator may
// have put the files that earlier releases advised keeping. It returns nil if there is none.
func (r *Restoration) findCA(staging string) (*pki.CA, error) {
	dir := r.Dir
	if authority := r.Backup.Origin.GetAuthority(); len(authority) > 0 {
		if err := pki.SaveAuthority(staging, authority); err != nil {
			return nil, err
		}
		dir = staging
	}
	if !pki.HasSealed(dir) {
		return nil, nil
	}
	return pki.LoadSealed(dir, sealedkeys.CASeal(r.Keys))
}

// recreate is like create, but continues the cluster of an existing CA.
func recreate(init controlplane.InitConfig, ca *pki.CA, backup *raftstate.Backup) error {
	id := pki.Identity{Cluster: ca.Cluster(), Role: pki.Balancer, Name: init.ID}
	if err := ca.SaveCredentials(id, init.Dir); err != nil {
		return err
	}
	if init.Secret != nil {
		if err := keystore.Create(filepath.Join(init.Dir, sealedkeys.FirstFile), init.Keys, init.Secret); err != nil {
			return err
		}
	}
	err := nodedir.Info{
		Cluster:     id.Cluster,
		Role:        string(id.Role),
		Name:        id.Name,
		Destination: init.Keys.Destination.Base64(),
		FirstSite:   backup.Origin.GetFirstSite(),
		Address:     init.Address,
		Voter:       true,
		First:       true,
	}.Write(init.Dir)
	if err != nil {
		return err
	}
	return controlplane.RestoreDir(init.Dir, backup)
}

// forgetLostNodes removes the frontends and backends from a state that is restored on new machines,
// where they would be reported as lost forever. Those that still exist enter it again when they
// connect. Drains are kept.
func forgetLostNodes(state *ledger.State) {
	serving := func(_ string, f ledger.Frontend) bool { return f.Roles != (ledger.Roles{}) }
	maps.DeleteFunc(state.Frontends, serving)
	for hash, d := range state.Destinations {
		maps.DeleteFunc(d.Frontends, serving)
		d.Delegations = nil
		d.Merged = ledger.Record{}
		d.Own = nil
		d.LastPublished = afterExit(d.LastPublished)
		d.Choice.Lost = d.Choice.Chosen != "" || d.Choice.HasData()
		d.Choice.Missing = false
		state.Destinations[hash] = d
	}
}

// undrain ends a drain of the restored machine and of its routers, since no other machine could serve.
func (r *Restoration) undrain() {
	state := r.Backup.State
	isMachine := r.Backup.Origin.GetFirstSite() != ""
	if !isMachine || !state.IsDrained(r.Name) {
		return
	}

	state.DrainedBackends = slices.DeleteFunc(state.DrainedBackends, func(name string) bool { return name == r.Name })
	isOwn := func(name string, _ ledger.Frontend) bool { return roster.MachineOf(name, []string{r.Name}) == r.Name }
	maps.DeleteFunc(state.Frontends, isOwn)
	for _, d := range state.Destinations {
		maps.DeleteFunc(d.Frontends, isOwn)
	}
}

// placeData gives each site with data a Choice, so that no machine serves it from an empty directory.
func (r *Restoration) placeData() {
	state := r.Backup.State
	for _, hash := range append(state.Added(), r.Keys.Destination.Hash()) {
		d := state.Destination(hash)
		isRestored, hadData := r.HasData[cmp.Or(d.Name, r.Backup.Origin.GetFirstSite(), MainSite)]
		if !hadData {
			continue
		}

		c := &d.Choice
		c.Revision = max(c.Revision, 1)
		c.DataDirectories = max(c.DataDirectories, 1)
		c.Counted = true
		c.Lost = !isRestored
		c.Chosen = cmp.Or(c.Chosen, r.Backup.Node)
		if isRestored {
			c.Chosen = r.Name
			c.Awaited = false
			c.Copy = 0
		}
		if isRestored && c.Group.IsActive() { // a member that returns then keeps its copy as an unmerged one
			c.Group = ledger.Group{Number: c.Group.Number + 1}
		}
		if isRestored && len(c.Machines) > 0 && !slices.Contains(c.Machines, r.Name) { // as "cluster choose" does after a loss
			c.Machines = []string{r.Name}
			c.StandIn = true
		}
		state.Destinations[hash] = d
		state.Version = max(state.Version, ledger.ChoiceVersion)
	}
}

// restoreSingle creates the directory of a process without a cluster.
func (r *Restoration) restoreSingle() error {
	state := r.Backup.State
	sites := []singleSite{{r.Backup.Origin.GetFirstSite(), r.Keys, state}}
	for _, hash := range state.Added() {
		keys, err := sealedkeys.Open(r.Keys, hash, r.Backup.SealedKeys[hash])
		if err != nil {
			return fmt.Errorf("site %s: %w", state.Destination(hash).Name, err)
		}
		sites = append(sites, singleSite{state.Destination(hash).Name, keys, state.Scoped(hash)})
	}
	for _, s := range sites {
		if s.name != "" && (ledger.ValidName("site", s.name) != nil || s.name[0] == '.') {
			return fmt.Errorf("the backup has a site named %.80q: %w", s.name, ledger.ErrCorrupt)
		}
	}
	if err := os.MkdirAll(r.Dir, 0o700); err != nil {
		return err
	}
	if err := r.fill(); err != nil {
		return err
	}
	if err := accesslist.Inherit(r.Dir, r.Backup.Origin.GetAccessLists()); err != nil {
		return err
	}
	for _, s := range sites {
		dir := r.Dir
		if s.name != "" {
			dir = SiteDir(r.Dir, s.name)
		}
		if err := s.write(dir); err != nil {
			return err
		}
	}
	return nil
}

// write creates a site's directory.
func (s singleSite) write(dir string) error {
	hash := s.keys.Destination.Hash()
	state := ledger.New()
	d := s.state.Destination(hash)
	state.Version = policyVersion
	state.Generation = s.state.Generation
	state.Frontends = s.state.Frontends
	state.Destinations[hash] = ledger.Destination{
		LastSeq:       d.LastSeq,
		LastPublished: afterExit(d.LastPublished),
		Epoch:         d.Epoch,
		EpochReason:   d.EpochReason,
		Privacy:       d.Privacy,
	}
	if d.Private() {
		state.Version = ledger.PrivacyVersion
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if path := filepath.Join(dir, assembly.KeysFile); !userfile.Exists(path) {
		if err := i2p.WriteKeyFile(path, privacy.Mark(s.keys, privacy.AuthOf(s.state, hash)), i2p.KeyBinary); err != nil {
			return err
		}
	}
	if len(d.Blocks) > 0 {
		if err := assembly.WriteBlocks(dir, d.Blocks); err != nil {
			return err
		}
	}
	return solo.Create(dir, state)
}
