// Package secretfile recognises the files that must never be served to visitors: keys, state,
// access files, tokens and configuration. Files that have a known format are recognised by their
// content. That covers copies and renamed files, and also works in a plugin, which knows none of
// the host's paths.
//
//	if kind := secretfile.Kind(f, info); kind != "" {
//		return fmt.Errorf("%s is a %s", name, kind)
//	}
//
// This package is unsupported: any release may change, move or delete it.
package secretfile

import (
	"bytes"
	"io"
	"io/fs"
	"regexp"
	"slices"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/internal/userfile"
)

const (
	// maxSize is the size up to which a file's whole content is examined. Larger files are
	// recognised only by their first headSize bytes.
	maxSize  = 64 << 10
	headSize = 64
)

// Other programs have files of these kinds too.
const (
	privateKey    = "private key"
	ageIdentity   = "age identity"
	configuration = "configuration file"
)

// prefixes are the first bytes of the secret file formats.
var prefixes = []struct{ prefix, kind string }{
	{"onelease ledger\n", "state file"},
	{"onelease-sessions ", "session store"},
	{"onelease backup\n", "backup"},
	{"age-encryption.org/v1\n-> scrypt", "encrypted key file"},
	{"# Users of a SAM bridge", "file of SAM users"},
}

// patterns match the secret text formats. Each pattern is tried only on text that contains its
// marker.
var patterns = []struct {
	marker  string
	pattern *regexp.Regexp
	kind    string
}{
	{"-----BEGIN ", regexp.MustCompile(`(?sm)\A\s*(?:Bag Attributes.*?|-----BEGIN .*?)?^-----BEGIN (?:[A-Z0-9 ]*PRIVATE|ONELEASE SEALED CA) KEY-----`), privateKey},
	{"AGE-SECRET-KEY-", regexp.MustCompile(`(?m)^AGE-SECRET-KEY-[0-9A-Z-]{50}`), ageIdentity},
	{"onelease-join-", regexp.MustCompile(`onelease-join-v[0-9]+\.[\w\r\n-]{60}`), "join token"},
	{`"NTCP2"`, regexp.MustCompile(`(?s)\A\s*\{.*"Signing"\s*:.*"NTCP2"\s*:`), "router key file"},
	{`"key"`, regexp.MustCompile(`(?s)\A\s*\{\s*"version"\s*:.*"key"\s*:\s*"[\w+/]{43}="`), "access file"},
}

// Kind returns a description such as "key file" for a regular file that is secret, and "" for any
// other file. A file that this process has read as a secret or as configuration is secret
// regardless of its content.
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

// OwnKind is like Kind, but returns "" for the kinds that may well be an application's files.
func OwnKind(f io.ReaderAt, info fs.FileInfo) string {
	kind := Kind(f, info)
	if slices.Contains([]string{privateKey, ageIdentity, configuration}, kind) {
		return ""
	}
	return kind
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
		return configuration
	}
	return ""
}

// configKeys are top-level keys of Onelease's configuration files. Other programs use some of the
// same keys, so a file counts as configuration only if it contains at least two of the keys, or a
// table that names a service or router.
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

// LooksLikePassword reports whether a file consists of one short line and is not world-readable.
// Passwords, passphrases and admin tokens have no recognisable format, but Onelease accepts them
// only in such files.
func LooksLikePassword(f io.ReaderAt, info fs.FileInfo) bool {
	if info.Size() == 0 || info.Size() > maxPassword || info.Mode().Perm()&0o004 != 0 {
		return false
	}
	content := make([]byte, info.Size())
	n, _ := f.ReadAt(content, 0)
	return !bytes.ContainsAny(bytes.Trim(userfile.Text(content[:n]), "\r\n"), "\r\n")
}
