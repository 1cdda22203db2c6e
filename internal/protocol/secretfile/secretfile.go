// Package secretfile recognises the files that must never be served to visitors: keys, state, access
// files, tokens and configuration. It goes by content where a file has a format, so that copies and
// renamed files are recognised too, and so that it works in a plugin, which knows none of the host's
// paths.
//
//	if kind := secretfile.Kind(f, info); kind != "" {
//		return fmt.Errorf("%s is a %s", name, kind)
//	}
package secretfile

import (
	"bytes"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/lib/tomlconf"
	"github.com/onelease/onelease/internal/lib/userfile"
)

const (
	// maxSize is the size up to which a file's whole content is examined. Larger files are recognised
	// only by their first headSize bytes.
	maxSize  = 64 << 10
	headSize = 64
)

// prefixes are the first bytes of stored formats.
var prefixes = []struct{ prefix, kind string }{
	{"onelease ledger\n", "state file"},
	{"onelease-sessions ", "session store"},
	{"onelease backup\n", "backup"},
	{"age-encryption.org/v1\n-> scrypt", "encrypted key file"},
	{"# Users of a SAM bridge", "file of SAM users"},
}

// patterns match text formats. Each is tried only on text that contains its marker.
var patterns = []struct {
	marker  string
	pattern *regexp.Regexp
	kind    string
}{
	{"-----BEGIN ", regexp.MustCompile(`(?sm)\A\s*(?:Bag Attributes.*?|-----BEGIN .*?)?^-----BEGIN (?:[A-Z0-9 ]*PRIVATE|ONELEASE SEALED CA) KEY-----`), "private key"},
	{"AGE-SECRET-KEY-", regexp.MustCompile(`(?m)^AGE-SECRET-KEY-[0-9A-Z-]{50}`), "age identity"},
	{"onelease-join-", regexp.MustCompile(`onelease-join-v[0-9]+\.[\w\r\n-]{60}`), "join token"},
	{`"NTCP2"`, regexp.MustCompile(`(?s)\A\s*\{.*"Signing"\s*:.*"NTCP2"\s*:`), "router key file"},
	{`"key"`, regexp.MustCompile(`(?s)\A\s*\{\s*"version"\s*:.*"key"\s*:\s*"[\w+/]{43}="`), "access file"},
}

// Kind returns a name such as "key file" for a regular file that is secret, and "" for any other.
// Files that this process has read as secrets or configuration count whatever they contain.
func Kind(f io.ReaderAt, info fs.FileInfo) string {
	if kind := userfile.Protected(info); kind != "" {
		return kind
	}
	content := make([]byte, headSize)
	if info.Size() <= maxSize {
		content = make([]byte, info.Size())
	}
	n, _ := f.ReadAt(content, 0)
	return kindOf(content[:n])
}

func kindOf(content []byte) string {
	for _, p := range prefixes {
		if bytes.HasPrefix(content, []byte(p.prefix)) {
			return p.kind
		}
	}
	if _, _, err := i2p.ReadKeys(bytes.NewReader(content)); err == nil {
		return "key file"
	}
	text := userfile.Text(content)
	for _, p := range patterns {
		if bytes.Contains(text, []byte(p.marker)) && p.pattern.Match(text) {
			return p.kind
		}
	}
	if isConfig(text) {
		return "configuration file"
	}
	return ""
}

// configKeys are top-level keys of the roles' configuration files. Other programs use some of them
// too, so a file counts only if it has two, or a table that names a service or router.
var configKeys = []string{
	"dir", "keys", "router", "own-router", "service", "site", "frontend", "balancers", "listen", "admin",
	"plugins", "sam", "network", "clients", "users", "passphrase-file", "identity-file", "drain-limit", "address",
}

var configStart = regexp.MustCompile(`\A(?:\s|#.*\n)*(?:\[\[?[\w."-]+\]|[\w."-]+\s*=)`)

func isConfig(text []byte) bool {
	if !configStart.Match(text) {
		return false
	}
	table, err := tomlconf.ParseTable(string(text))
	if err != nil {
		return false
	}
	count := 0
	for key, value := range table {
		if !slices.Contains(configKeys, key) {
			continue
		}
		count++
		if tables, ok := value.([]any); ok && slices.ContainsFunc(tables, namesServiceOrRouter) {
			return true
		}
	}
	return count >= 2
}

func namesServiceOrRouter(value any) bool {
	table, _ := value.(map[string]any)
	return slices.ContainsFunc([]string{"builtin", "plugin", "service", "access", "address"}, func(key string) bool { return table[key] != nil })
}

// maxPassword is the largest size of a file for which LooksLikePassword reports true.
const maxPassword = 1 << 10

// LooksLikePassword reports whether a file is one short line that other users cannot read. Passwords,
// passphrases and admin tokens have no other format, and Onelease accepts them only in such files.
func LooksLikePassword(f io.ReaderAt, info fs.FileInfo) bool {
	if info.Size() == 0 || info.Size() > maxPassword || info.Mode().Perm()&0o004 != 0 {
		return false
	}
	content := make([]byte, info.Size())
	n, _ := f.ReadAt(content, 0)
	return !bytes.ContainsAny(bytes.Trim(userfile.Text(content[:n]), "\r\n"), "\r\n")
}

// stateMarkers are files of which every state directory has at least one: that of onelease up, a
// cluster node, or a router (also i2pd's).
var stateMarkers = []string{"ledger.bin", "destination.dat", "node.key", "raft.db", "router.keys", "router.access"}

// IsStateDir reports whether dir holds the state of a site, node or router. Everything below it is
// secret, since even a list of peers identifies a router.
func IsStateDir(dir string) bool {
	has := func(name string) bool {
		_, err := os.Lstat(filepath.Join(dir, name))
		return err == nil
	}
	// An embedded router behind an edge has only its caches, and a site may well have one of those names.
	return slices.ContainsFunc(stateMarkers, has) || has("netdb") && has("peers.json")
}
