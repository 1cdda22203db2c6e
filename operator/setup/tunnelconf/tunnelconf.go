// Package tunnelconf converts the server tunnels of i2pd (tunnels.conf, tunnels.d) and Java I2P
// (i2ptunnel.config, i2ptunnel.config.d) into a configuration of "onelease up".
//
//	result, err := tunnelconf.Import(tunnelconf.Options{Dir: "state"}, "/etc/i2pd/tunnels.conf")
//
// Every section and option is either converted, mentioned in a note, or reported as an error. An
// option that cannot be converted is an error if the site would be less protected without it. No
// message contains the value of an option that may be a secret.
//
// This package is unsupported: any release may change, move or delete it.
package tunnelconf

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/upprocess"
)

// Options control an import.
type Options struct {
	// Dir is the state directory of the new configuration.
	Dir string
	// Routers and OwnRouters are the routers of the new configuration. The default is the source
	// router.
	Routers    []upprocess.Router
	OwnRouters []upprocess.OwnRouter
	// DataDir is the source router's data directory, against which the names of key files are
	// resolved. By default they are resolved against the directory of the imported file.
	DataDir string
	// CopyKeys, if set, is a directory into which the key files are copied with private
	// permissions.
	CopyKeys string
	// Skip names the sections to leave out. Drop names the protections whose loss the operator
	// accepts.
	Skip, Drop []string
	// Include names Java tunnels to import although they have startOnLoad=false.
	Include []string
	// NoAdvice leaves out the notes on how to find files, prepare routers and switch over, for a caller that does so.
	// It requires Routers or OwnRouters.
	NoAdvice bool
}

// A Result is a valid configuration.
type Result struct {
	// TOML is the configuration, with the Notes as comments.
	TOML string
	// Notes name what was not carried over, and what the operator must do.
	Notes []string
	// Keys are the copies that the configuration expects in Options.CopyKeys, by path.
	Keys map[string]*i2p.Keys
	// Clients are the files with the clients of private sites that it expects there, by path. They may be
	// secret.
	Clients map[string]string
}

// maxFile is the size limit of a file, in bytes.
const maxFile = 4 << 20

// Import converts the given files and directories, reading them in the same order as the source
// router does. It writes only to Options.CopyKeys, and only on success. The error lists all the
// problems found in the files that could be parsed.
func Import(o Options, paths ...string) (*Result, error) {
	result, err := Convert(o, paths...)
	if err != nil {
		return nil, err
	}
	for _, path := range slices.Sorted(maps.Keys(result.Keys)) {
		if err := copyKeys(path, result.Keys[path]); err != nil {
			return nil, err
		}
	}
	for _, path := range slices.Sorted(maps.Keys(result.Clients)) {
		if err := writeClients(path, result.Clients[path]); err != nil {
			return nil, err
		}
	}
	return result, nil
}

// Convert is like Import, but leaves it to the caller to write Result.Keys and Result.Clients.
func Convert(o Options, paths ...string) (*Result, error) {
	hosts, _ := os.ReadFile("/etc/hosts") // the error is ignored, since only a note depends on the file
	c := &converter{Options: o, findKeys: o.findKeys, hosts: string(hosts)}
	var sections []*section
	for _, path := range paths {
		files, err := c.filesOf(path, paths)
		if err != nil {
			return nil, err
		}
		for _, file := range files {
			content, err := userfile.Read(file, maxFile, "tunnel configuration file")
			if err != nil {
				return nil, err
			}
			more, err := parse(file, content)
			if err != nil {
				return nil, err
			}
			sections = append(sections, more...)
		}
	}
	result, err := c.convert(sections)
	if err != nil {
		return nil, err
	}
	result.Keys = map[string]*i2p.Keys{}
	result.Clients = map[string]string{}
	for _, s := range c.sites {
		if s.clientsPath != "" {
			result.Clients[s.clientsPath] = s.clientsFile()
		}
		if s.keysPath != s.source.path {
			result.Keys[s.keysPath] = privacy.Mark(s.source.keys, s.privacy.Auth)
		}
	}
	return result, nil
}

// filesOf returns path if it is a file, and otherwise the files in that directory that the source
// router reads. It adds a note for each related file or directory that is not read. all holds the
// paths that the operator named.
func (c *converter) filesOf(path string, all []string) (files []string, err error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if !info.IsDir() {
		siblings := []string{path + ".d", strings.TrimSuffix(path, ".conf") + ".d"}
		for _, dir := range slices.Compact(siblings) {
			entries, _ := os.ReadDir(dir)
			named := slices.ContainsFunc(all, func(p string) bool { return userfile.Same(p, dir) })
			if !named && !c.NoAdvice && slices.ContainsFunc(entries, isTunnelFile) {
				c.notes = append(c.notes, fmt.Sprintf("%s has more tunnels and was not read: name it too", dir))
			}
		}
		return []string{path}, nil
	}
	entries, err := os.ReadDir(path)
	for _, entry := range entries {
		if file := filepath.Join(path, entry.Name()); isTunnelFile(entry) {
			files = append(files, file)
		} else {
			c.notes = append(c.notes, fmt.Sprintf("%s was not read: it is not a *.conf or *.config file", file))
		}
	}
	return files, err
}

func isTunnelFile(entry fs.DirEntry) bool {
	ext := filepath.Ext(entry.Name())
	return !entry.IsDir() && (ext == ".conf" || ext == ".config")
}

// A keyFile holds a Destination's keys.
type keyFile struct {
	path    string // absolute
	keys    *i2p.Keys
	private bool // only its owner can read it
}

// packagedData is the directory in which packaged versions of i2pd store keys. Their configuration
// is in /etc/i2pd.
const packagedData = "/var/lib/i2pd"

// findKeys reads the key file that a section names. The import must never substitute another
// Destination, so it is an error if the name resolves to files with different Destinations.
func (o Options) findKeys(s *section, name *option) (found keyFile, err error) {
	paths := o.keyPaths(s, name)
	for _, path := range paths {
		keys, err := i2p.ReadKeyFile(path)
		switch {
		case errors.Is(err, fs.ErrNotExist):
		case errors.Is(err, fs.ErrPermission):
			return found, fmt.Errorf("%w: run the import as the router's user or as root", err)
		case err != nil:
			return found, err
		case found.keys == nil:
			found = keyFile{path, keys, i2p.CheckKeyFile(path) == nil}
		case found.keys.Destination.Hash() != keys.Destination.Hash():
			return found, fmt.Errorf("%s and %s are different Destinations%s", found.path, path, o.dataDirAdvice())
		}
	}
	if found.keys == nil {
		return found, fmt.Errorf("no key file at %s%s", strings.Join(paths, " or "), o.dataDirAdvice())
	}
	return found, nil
}

// dataDirAdvice ends an error about a key file. It is empty if the router's directory is known, as it is to
// the doctor and to setup, which lack the flag.
func (o Options) dataDirAdvice() string {
	if o.DataDir != "" {
		return ""
	}
	return ": name the router's directory with --data-dir"
}

func (o Options) keyPaths(s *section, name *option) (paths []string) {
	dir, _ := filepath.Abs(cmp.Or(o.DataDir, filepath.Dir(s.file))) // an error is reported later as a missing file
	dirs := []string{dir}
	if o.DataDir == "" && strings.HasSuffix(dir, ".d") {
		dirs = []string{filepath.Dir(dir)}
	}
	if o.DataDir == "" && !s.java && (dirs[0] == "/etc/i2pd" || dirs[0] == "/usr/local/etc/i2pd") {
		dirs = []string{packagedData, dirs[0]}
	}
	for _, file := range []string{name.raw, name.value, strings.ReplaceAll(name.value, `\`, "/")} {
		var candidates []string
		for _, dir := range dirs {
			if !s.java || !filepath.IsAbs(file) { // i2pd appends even an absolute path to its directory
				candidates = append(candidates, filepath.Join(dir, file))
			}
		}
		if filepath.IsAbs(file) {
			candidates = append(candidates, file)
		}
		for _, path := range candidates {
			if !slices.Contains(paths, path) {
				paths = append(paths, path)
			}
		}
	}
	return paths
}

// copyKeys writes keys to path, unless an earlier import already did.
func copyKeys(path string, keys *i2p.Keys) error {
	if old, err := i2p.ReadKeyFile(path); err == nil && old.Destination.Hash() == keys.Destination.Hash() {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return i2p.WriteKeyFile(path, keys, i2p.KeyBinary)
}
