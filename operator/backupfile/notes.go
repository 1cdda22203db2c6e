package backupfile

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/onelease/onelease/balancer/sealedkeys"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/clustermember"
)

// Notes describes what the backup lacks, the sites that wait after a restore, the clients that they admit, and how the
// keys are stored. Prepare must have accepted r.
func (f *File) Notes(r *clustermember.Restoration) []string {
	notes := f.keyNotes(r)
	for _, gap := range f.Gaps {
		notes = append(notes, "the backup is incomplete: "+gap)
	}
	for _, omitted := range f.Omitted {
		notes = append(notes, "the backup lacks "+omitted)
	}
	if !f.HasData() {
		notes = append(notes, "a backup from before version 0.13 has no data of plugins")
	}

	for _, site := range f.Data {
		notes = append(notes, f.waitNotes(r, site)...)
	}
	state := f.Backup.State
	for _, hash := range append([]i2p.Hash{r.Keys.Destination.Hash()}, state.Added()...) {
		site := cmp.Or(state.Destination(hash).Name, f.Backup.Origin.GetFirstSite())
		for _, note := range f.clientNotes(r.Keys, hash) {
			notes = append(notes, describe(site, "", note))
		}
	}
	return notes
}

// waitNotes says how to start a site that lacks data.
func (f *File) waitNotes(r *clustermember.Restoration, site SiteData) (notes []string) {
	if !site.HasGap {
		return nil
	}
	if !clustermember.IsSingle(f.Backup) {
		const format = `it waits for its data: start, and put that back with onelease plugin restore; to serve what is there, run "onelease cluster choose %s --destination %s --dir %s"`
		return []string{describe(site.Name, "", fmt.Sprintf(format, r.Name, called(site.Name), userfile.Quote(r.Dir)))}
	}

	for _, service := range site.Lacking {
		text, from := "it waits for its data", "ARCHIVE"
		if slices.Contains(site.Saved, service) {
			text, from = "it waits, since its data is incomplete", partialName
		}
		command := fmt.Sprintf("onelease plugin restore %s/%s %s --dir %s", called(site.Name), service, from, userfile.Quote(r.Dir))
		notes = append(notes, describe(site.Name, service, text+`: start, and run "`+command+`"`))
	}
	for _, service := range slices.Sorted(maps.Keys(site.Named)) {
		notes = append(notes, describe(site.Name, service, "it does not start until you have put back "+strings.Join(site.Named[service], " and ")))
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
	case f.first != nil || len(f.legacy.Keys) > 0:
		path := clustermember.FirstKeysFile(r.Dir, f.Backup.Origin.GetFirstSite())
		return []string{path + " has the keys unencrypted: to encrypt them, start with --passphrase-file, and then move that file off the machine"}
	}
	return nil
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
