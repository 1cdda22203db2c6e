package backupfile

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/machine/backendprocess"
)

// This file offers the data of one site to "onelease plugin restore".

// IsBackup reports whether a file that begins with start is a backup, as opposed to a plugin's archive.
func IsBackup(start []byte) bool {
	return strings.HasPrefix(string(start), agePrefix) || strings.HasPrefix(string(start), magic[:len(magic)-1])
}

// A Site is the part of an open backup that has the data of one site.
type Site struct {
	file *File
	data SiteData
}

// Site finds a site by its b32 address, so that neither a new name nor another cluster's site of its name misleads.
func (f *File) Site(address string) (Site, error) {
	if !f.HasData() {
		return Site{}, errors.New("a backup from before version 0.13 has no data: give the archive of onelease plugin backup")
	}
	sites := f.sites()
	at := slices.IndexFunc(sites, func(s storedSite) bool { return s.hash.Base32() == address })
	if at < 0 {
		return Site{}, fmt.Errorf("the backup belongs to other sites than %s: give one of this site's backups", address)
	}

	site := Site{file: f, data: SiteData{Name: sites[at].name}}
	for _, data := range f.Data {
		if called(data.Name) == sites[at].name {
			site.data = data
		}
	}
	return site, nil
}

// Archive returns a service's archive and its size in bytes, or nil if the backup has none.
func (s Site) Archive(service string) (io.Reader, int64) {
	if !slices.Contains(s.data.Saved, service) {
		return nil, 0
	}
	entry := s.file.entries[dataEntry(s.data.Name, service)]
	return fromStart(entry), entry.Size()
}

// Gaps describes the data that the backup lacks of a service, or with "" of the whole site.
func (s Site) Gaps(service string) []string {
	_, lacksNamed := s.data.Named[service]
	isAffected := service == "" || lacksNamed || slices.Contains(s.data.Lacking, service)
	if !s.data.HasGap || !isAffected {
		return nil
	}
	prefix := describe(s.data.Name, "", "")
	return slices.DeleteFunc(slices.Clone(s.file.Gaps), func(gap string) bool { return !strings.HasPrefix(gap, prefix) })
}

// A ServiceArchive is the data of one plugin, as a tar archive of Size bytes.
type ServiceArchive struct {
	Service string
	Content io.Reader
	Size    int64
}

// ArchivesFor returns what to restore for a plugin, and the gaps in that. If its site waits for its data, that is the data
// of all of the site's plugins. ArchivesFor returns nil if the backup has no data of the plugin itself.
func (s Site) ArchivesFor(target backendprocess.RestoreTarget) (archives []ServiceArchive, gaps []string) {
	if content, _ := s.Archive(target.Service); content == nil {
		return nil, nil
	}

	services := []string{target.Service}
	gaps = s.Gaps(target.Service)
	if target.Waits {
		services = append(services, target.Others...)
		gaps = s.Gaps("")
	}

	for _, service := range services {
		content, size := s.Archive(service)
		if content == nil { // it had no data, so this machine's files are outdated
			content, size = emptyArchive()
		}
		archives = append(archives, ServiceArchive{service, content, size})
	}
	return archives, gaps
}

func emptyArchive() (io.Reader, int64) {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	_ = w.WriteHeader(&tar.Header{Name: "./", Typeflag: tar.TypeDir, Mode: 0o700, ModTime: time.Now()}) // a Buffer cannot fail
	_ = w.Close()
	return &archive, int64(archive.Len())
}
