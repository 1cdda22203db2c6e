package doctor

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/userfile"
)

// A Space is the free space in a file system.
type Space struct {
	// Free is the number of bytes available to users other than root.
	Free uint64
	// Inodes is the number of free inodes. NoInodes means that the file system does not count them.
	Inodes   uint64
	NoInodes bool
}

const (
	diskFullThreshold = 16 << 20  // bytes: enough for a Raft snapshot and some log
	diskLowThreshold  = 256 << 20 // bytes

	// expiryWarning is how long before its expiry a certificate is reported.
	expiryWarning = 30 * 24 * time.Hour
)

// files checks the files that do not belong to a node.
func (r *run) files() {
	if r.cfg.State != nil {
		dir := cmp.Or(r.cfg.Dir, r.cfg.Site)
		r.start(checkState, dir, func(context.Context) []Result { return storedState(dir, r.cfg.State()) })
	}
	for _, path := range r.cfg.Keys {
		r.start(checkKeys, path, func(context.Context) []Result { return keyFile(path) })
	}
	for _, path := range slices.Concat(r.cfg.Keys, r.cfg.Secrets) {
		r.start(checkFiles, path, func(context.Context) []Result { return secretFile(path) })
	}
	for _, path := range r.cfg.Certificates {
		r.start(checkCertificate, path, func(context.Context) []Result { return serverCertificate(path) })
	}
	for _, dir := range r.directories() {
		r.start(checkDisk, dir, func(context.Context) []Result { return r.disk(dir) })
	}
}

// directories returns the directories that the setup writes to.
func (r *run) directories() (dirs []string) {
	for _, dir := range []string{r.cfg.Dir, r.cfg.Site} {
		if dir != "" {
			dirs = append(dirs, filepath.Clean(dir))
		}
	}
	for _, path := range slices.Concat(r.cfg.Keys, r.cfg.Secrets) {
		if dir := filepath.Dir(path); !slices.Contains(dirs, dir) {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

// storedState judges the result of Config.State.
func storedState(dir string, err error) []Result {
	switch {
	case err == nil:
		return passed(checkState, dir, "no damage found")
	case errors.Is(err, fs.ErrPermission), errors.Is(err, userfile.ErrPermissions):
		return unknown(checkState, dir, err.Error())
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, userfile.ErrTempDir): // the state is read from a copy
		return unknown(checkState, dir, err.Error())
	}
	return faultResult("state-damaged", dir, err.Error())
}

// keyFile checks a key file. It reports nothing private.
func keyFile(path string) []Result {
	keys, err := i2p.ReadKeyFile(path)
	if pathErr := new(fs.PathError); errors.As(err, &pathErr) {
		return faultResult("keys-unreadable", path, pathErr.Err.Error())
	}
	if err != nil {
		return faultResult("keys-malformed", path, err.Error())
	}
	found := fmt.Sprintf("%s, %v", keys.Destination.Base32(), keys.Destination.SigType())
	if keys.Offline == nil {
		return passed(checkKeys, path, found)
	}
	found += ", offline signature until " + formatDate(keys.Offline.Expires)
	switch remaining := time.Until(keys.Offline.Expires); {
	case remaining <= 0:
		return faultResult("keys-expired", path, found)
	case remaining < expiryWarning:
		return faultResult("keys-expiring", path, found)
	}
	return passed(checkKeys, path, found)
}

// secretFile checks the file's mode. A missing file is not a leak: the check that needs the file
// reports it.
func secretFile(path string) []Result {
	info, err := os.Stat(path)
	if err != nil {
		return unknown(checkFiles, path, err.Error())
	}
	if runtime.GOOS == "windows" {
		return unknown(checkFiles, path, "file modes do not apply on this system")
	}
	mode := info.Mode().Perm()
	if userfile.CheckPrivate(path, info) != nil {
		return faultResult("file-open", path, fmt.Sprintf("mode is %04o", mode))
	}
	return passed(checkFiles, path, fmt.Sprintf("mode %04o", mode))
}

// serverCertificate checks the first certificate in the file, which is the server's own.
func serverCertificate(path string) []Result {
	text, err := userfile.Read(path, userfile.MaxPEM, "certificate")
	if err != nil {
		return faultResult("certificate-unusable", path, err.Error())
	}
	block, _ := pem.Decode(userfile.PEM(text))
	if block == nil || block.Type != "CERTIFICATE" {
		return faultResult("certificate-unusable", path, "the file does not start with a PEM certificate")
	}
	cert, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return faultResult("certificate-unusable", path, err.Error())
	}
	return checkValidity(path, cert.NotBefore, cert.NotAfter)
}

// checkValidity checks the dates of a certificate.
func checkValidity(target string, from, until time.Time) []Result {
	now := time.Now()
	switch {
	case now.After(until):
		return faultResult("certificate-expired", target, "expired on "+formatDate(until))
	case now.Before(from):
		return faultResult("certificate-early", target, "valid from "+formatDate(from)+", but the local time is "+formatDate(now))
	case until.Sub(now) < expiryWarning:
		return faultResult("certificate-expiring", target, "expires on "+formatDate(until))
	}
	return passed(checkCertificate, target, "valid until "+formatDate(until))
}

func (r *run) disk(dir string) []Result {
	s, err := r.cfg.Space(dir)
	if err != nil {
		return unknown(checkDisk, dir, err.Error())
	}
	found := fmt.Sprintf("%d MiB free", s.Free>>20)
	switch {
	case s.Free < diskFullThreshold:
		return faultResult("disk-full", dir, found)
	case s.Inodes == 0 && !s.NoInodes:
		return faultResult("disk-full", dir, "no inode is free: there are too many files")
	case s.Free < diskLowThreshold:
		return faultResult("disk-low", dir, found)
	}
	return passed(checkDisk, dir, found)
}

func formatDate(t time.Time) string { return t.UTC().Format("2006-01-02 15:04 UTC") }
