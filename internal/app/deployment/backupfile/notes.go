package backupfile

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/app/process/clustermember"
	"github.com/onelease/onelease/internal/app/process/upprocess"
	"github.com/onelease/onelease/internal/cluster/privacy"
	"github.com/onelease/onelease/internal/cluster/sealedkeys"
	"github.com/onelease/onelease/internal/lib/plugindata"
	"github.com/onelease/onelease/internal/lib/userfile"
	"github.com/onelease/onelease/internal/site"
	"github.com/onelease/onelease/raftstate/ledger"
)

// Notes describes the data directories that a restore leaves empty, the clients that it admits, and how it stores the keys.
// Prepare must have accepted r.
func (f *File) Notes(r *clustermember.Restoration) []string {
	var dataDirs map[string][]string
	if f.Manifest != nil {
		dataDirs, _ = upprocess.DataDirectories(r.Dir, f.Manifest) // the start reports an invalid definition
	}
	return f.NotesWith(r, dataDirs)
}

// NotesWith is like Notes, given the data directories of the sites whose services are known.
func (f *File) NotesWith(r *clustermember.Restoration, dataDirs map[string][]string) []string {
	notes := f.keyNotes(r)
	state := f.Backup.State
	for _, hash := range append([]i2p.Hash{r.Keys.Destination.Hash()}, state.Added()...) {
		d := state.Destination(hash)
		site := cmp.Or(d.Name, f.Backup.Origin.GetFirstSite(), upprocess.MainSite)
		for _, note := range append(f.dataNotes(r, site, dataDirs, d.Choice), f.clientNotes(r.Keys, hash)...) {
			notes = append(notes, "site "+site+": "+note)
		}
	}
	return notes
}

// keyNotes says how a cluster's machine stores its keys, where the operator would expect otherwise: the leader that
// made the backup decides that, and not the secret that opens the backup.
func (f *File) keyNotes(r *clustermember.Restoration) []string {
	isMachine := !clustermember.IsSingle(f.Backup) && f.Backup.Origin.GetFirstSite() != ""
	switch {
	case !isMachine || r.Secret != nil:
		return nil
	case len(f.Backup.Origin.GetSealedKeys()) > 0:
		return []string{"the keys stay encrypted, so each start also needs --keys with the same file, or the --passphrase-file of " + f.Backup.Node}
	case len(f.Keys) > 0:
		return []string{filepath.Join(r.Dir, site.KeysFile) + " has the keys unencrypted: to encrypt them, start with --passphrase-file, and then move that file off the machine"}
	}
	return nil
}

func (f *File) dataNotes(r *clustermember.Restoration, site string, dataDirs map[string][]string, choice ledger.Choice) (notes []string) {
	dirs, isDefined := dataDirs[site]
	for _, dir := range dirs {
		notes = append(notes, dir+" is empty: if its plugin had data, copy that there before the start")
	}

	runsServices := clustermember.IsSingle(f.Backup) || f.Backup.Origin.GetFirstSite() != "" // a balancer alone has none
	if !runsServices {
		return notes
	}
	if !isDefined {
		siteDir := r.Dir
		if site != upprocess.MainSite {
			siteDir = upprocess.SiteDir(r.Dir, site)
		}
		notes = append(notes, "if it had a plugin with data, copy that to "+plugindata.Of(siteDir, "NAME").Data()+" before the start; "+
			"for a program that links Onelease, NAME is "+plugindata.LinkedName)
	}
	if len(notes) > 0 {
		notes[len(notes)-1] += "; also put back any files that a plugin's settings name"
	}

	hadNoData := choice.Counted && choice.DataDirectories == 0
	if hadNoData && len(notes) > 0 {
		notes = append(notes, "no plugin had data at the time of the backup, so the site does not wait for any: put newer data in place before the start")
	}
	needsNoChoice := hadNoData && slices.Contains(choice.Machines, r.Name)
	if choice.Chosen != "" && !needsNoChoice {
		const format = `%s had the live copy; to serve it here, put the data in place, then start, and run "onelease cluster choose %s --destination %s --dir %s"`
		notes = append(notes, fmt.Sprintf(format, choice.Chosen, r.Name, site, userfile.Quote(r.Dir)))
	}
	return notes
}

func (f *File) clientNotes(first *i2p.Keys, hash i2p.Hash) []string {
	settings, err := f.privacyOf(first, hash)
	switch {
	case err != nil:
		return []string{"cannot read its clients: " + err.Error()}
	case settings.Auth == "" || !settings.Auth.HasClients():
		return nil
	case len(settings.Clients) == 0:
		return []string{"it is private, and admits no client"}
	}
	var names []string
	for _, c := range settings.Clients {
		names = append(names, c.Name)
	}
	return []string{"it admits the clients " + strings.Join(names, ", ") + `: repeat each "onelease client revoke" since the backup`}
}

func (f *File) privacyOf(first *i2p.Keys, hash i2p.Hash) (privacy.Settings, error) {
	state := f.Backup.State
	switch {
	case !state.Destination(hash).Private():
		return privacy.Settings{}, nil
	case hash == first.Destination.Hash():
		return privacy.Read(first, state)
	}
	keys, err := sealedkeys.Open(first, hash, f.Backup.SealedKeys[hash])
	if err != nil {
		return privacy.Settings{}, err
	}
	return privacy.Read(keys, state)
}
