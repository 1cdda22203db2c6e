package backupfile

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/machine/sitestate"
	"github.com/onelease/onelease/raftstate"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/internal/dircopy"
	"github.com/onelease/onelease/internal/quantity"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/machine/revision"
	"github.com/onelease/onelease/machine/rollout"
	"github.com/onelease/onelease/machine/upprocess"
)

// partialName is where a machine without a cluster gets the archive of a plugin that lacks other data. In its state
// directory, that would start the plugin.
const partialName = "data.before-restore"

// Prepare opens the backup, gives it and its keys to r, and checks r without writing anything.
func (f *File) Prepare(r *clustermember.Restoration) (err error) {
	hadKeys := r.Keys != nil
	r.Keys, err = f.Open(r.Keys, r.Secret)
	if err != nil {
		return err
	}
	r.Backup = f.Backup

	hasOpenedBackup := f.HasData() || (!hadKeys && len(f.legacy.Keys) > 0)
	if hasOpenedBackup && len(f.Backup.Origin.GetSealedKeys()) == 0 { // the lost machine started without a passphrase
		r.Secret = nil
	}
	if f.Manifest != nil {
		sites, _ := upprocess.OutlineSites(f.Manifest) // the start reports an invalid definition
		f.ExpectPlugins(sites)
	}
	if err := r.Check(); err != nil {
		return err
	}

	if services := plugindata.ServicesDir(r.Dir); len(f.Data) > 0 && userfile.Exists(services) {
		return userfile.Mistake(fmt.Errorf("%s may hold a plugin's data: restore into a new directory", services))
	}
	r.HasData = map[string]bool{}
	for _, site := range f.Data {
		r.HasData[called(site.Name)] = !site.HasGap
	}
	return nil
}

// ExpectPlugins makes the sites with plugins wait after a restore, if the backup's version has no data. It spares those
// for which the cluster had counted none.
func (f *File) ExpectPlugins(sites []upprocess.SiteConfig) {
	if f.HasData() {
		return
	}
	plugins := upprocess.ManagedPlugins(sites)
	for _, name := range slices.Sorted(maps.Keys(plugins)) {
		isKnown := slices.ContainsFunc(f.Data, func(s SiteData) bool { return s.Name == name })
		if !isKnown && !f.hadNoData(called(name)) {
			f.Data = append(f.Data, SiteData{Name: name, HasGap: true, Lacking: plugins[name]})
		}
	}
}

func (f *File) hadNoData(site string) bool {
	return slices.ContainsFunc(f.sites(), func(s storedSite) bool {
		choice := f.Backup.State.Destination(s.hash).Choice
		return s.name == site && choice.Counted && choice.DataDirectories == 0
	})
}

// Restore creates r.Dir. A process that follows revisions adopts the backup's when it starts there.
func (f *File) Restore(ctx context.Context, r *clustermember.Restoration) error {
	if err := f.Prepare(r); err != nil {
		return err
	}

	var written []string
	r.Fill = func() error {
		if f.Manifest != nil {
			written = append(written, rollout.Dir(r.Dir))
			if err := f.restoreRevision(r.Dir); err != nil {
				return err
			}
		}
		if len(f.Data) > 0 {
			written = append(written, plugindata.ServicesDir(r.Dir), plugindata.BackupTimesPath(r.Dir), clustermember.SiteDir(r.Dir, ""))
		}
		return f.restoreData(ctx, r.Dir)
	}

	err := r.Run()
	if err != nil {
		for _, path := range written {
			err = errors.Join(err, dircopy.Remove(path))
		}
	}
	return err
}

func (f *File) restoreRevision(dir string) error {
	store := revision.NewStore(rollout.Dir(dir))
	objects := revision.Source(func(w io.Writer, _ []revision.Digest) error { return f.objects(w) }).Open(nil)
	defer objects.Close()
	if err := store.Receive(objects); err != nil {
		return err
	}

	missing, err := store.Missing(f.Revision.Digest)
	if err != nil {
		return err
	}
	if len(missing) > 0 {
		return fmt.Errorf("the backup lacks %s: %w", quantity.Of(len(missing), "file"), errDamaged)
	}
	return rollout.Seed(dir, f.Revision)
}

func (f *File) restoreData(ctx context.Context, dir string) error {
	restored := plugindata.Record{Copy: plugindata.NewCopyID()} // it tells empty data from a lost folder
	for _, site := range f.Data {
		for _, service := range site.Saved {
			if err := site.dirOf(dir, service).SetRecord(restored); err != nil {
				return err
			}
			archive := fromStart(f.entries[dataEntry(site.Name, service)])
			if err := dircopy.Unpack(ctx, f.PlaceOf(site, dir, service), archive); err != nil {
				return fmt.Errorf("restore the data of service %s/%s: %w", called(site.Name), service, err)
			}
		}
		if !site.HasGap && len(site.Saved) > 0 {
			if err := (plugindata.BackupTimes{Site: f.Backup.Created}).Write(upprocess.SiteDir(dir, site.Name)); err != nil {
				return err
			}
		}
		if clustermember.IsSingle(f.Backup) { // in a cluster, the whole site waits for a choice
			if err := site.holdServices(dir); err != nil {
				return err
			}
		}
	}

	if len(f.Data) == 0 {
		return nil
	}
	return dircopy.Sync(dir) // the state must not outlast the directories that lead to the data
}

// holdServices keeps the services that lack data from starting.
func (s SiteData) holdServices(dir string) (err error) {
	for _, service := range s.Lacking {
		err = errors.Join(err, s.dirOf(dir, service).ExpectData())
	}
	for service, paths := range s.Named {
		err = errors.Join(err, s.dirOf(dir, service).ExpectNamedData(paths))
	}
	return err
}

func (s SiteData) dirOf(dir, service string) *plugindata.Store {
	return plugindata.Of(upprocess.SiteDir(dir, s.Name), service)
}

// PlaceOf returns where a service's archive is unpacked.
func (f *File) PlaceOf(site SiteData, dir, service string) string {
	if clustermember.IsSingle(f.Backup) && slices.Contains(site.Lacking, service) {
		return filepath.Join(site.dirOf(dir, service).Dir(), partialName)
	}
	return site.dirOf(dir, service).Data()
}

// RestoreOffline restores a backup's state into the directory of a stopped balancer that has lost its own.
func RestoreOffline(dir string, backup *raftstate.Backup) error {
	if _, err := raftstate.HasState(filepath.Join(dir, sitestate.RaftName)); err != nil { // such as a balancer that still runs there
		return err
	}
	if err := controlplane.CheckLost(dir, backup, nil); err != nil {
		return err
	}
	return controlplane.RestoreDir(dir, backup)
}
