package main

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/binary"
	"encoding/pem"
	"fmt"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/onelease/onelease/backend/plugin/catalog"
	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/link"
	"github.com/onelease/onelease/i2p/router/netdb"
	"github.com/onelease/onelease/i2p/router/reseed"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/operator/backupfile"
	"github.com/onelease/onelease/plugins/sambridge"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/test/switches"
)

// A textFile is a file that users may edit, send by mail or save again.
type textFile struct {
	path string
	// read returns the value that the program parses from the file.
	read func() (any, error)
	// exact is set if spaces and quotes are part of the content.
	exact bool
}

// TestSavedFiles checks that each text file is read correctly regardless of its encoding and line
// endings. Text altered by a mail program, word processor or spreadsheet must be read correctly or
// cause an error that names the file.
func TestSavedFiles(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	for kind, file := range textFiles(t) {
		original, err := os.ReadFile(file.path)
		if err != nil {
			t.Fatal(err)
		}
		want, err := file.read()
		if err != nil {
			t.Errorf("%s: %v", kind, err)
			continue
		}
		text := string(original)
		save := func(content string) {
			if err := os.WriteFile(file.path, []byte(content), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		try := func(way, content string, mayRefuse bool) {
			save(content)
			defer save(text)
			got, err := file.read()
			switch {
			case err == nil && fmt.Sprint(got) != fmt.Sprint(want):
				t.Errorf("%s, %s: misread as %v, want %v", kind, way, got, want)
			case err != nil && (!mayRefuse || !strings.Contains(err.Error(), filepath.Base(file.path))):
				t.Errorf("%s, %s: %v", kind, way, err)
			}
		}
		for way, content := range map[string]string{
			"a byte-order mark":       "\ufeff" + text,
			"UTF-16":                  inUTF16(binary.LittleEndian, text),
			"UTF-16, big endian":      inUTF16(binary.BigEndian, text),
			"CRLF line endings":       strings.ReplaceAll(text, "\n", "\r\n"),
			"CR line endings":         strings.ReplaceAll(text, "\n", "\r"),
			"no newline at the end":   strings.TrimRight(text, "\n"),
			"surrounding blank lines": "\n\n" + text + "\n\n",
			"a BOM and a blank line":  "\ufeff\r\n" + text,
		} {
			try(way, content, false)
		}
		try("UTF-16 without a BOM", inUTF16(binary.LittleEndian, text)[2:], true)
		if file.exact {
			continue
		}
		lines := strings.Split(strings.TrimRight(text, "\n"), "\n")
		for way, content := range map[string]string{
			"non-breaking spaces": "\u00a0" + strings.Join(lines, "\u00a0\n\u00a0") + "\n",
			"curly quotes":        "“" + strings.ReplaceAll(text, `"`, "”") + "”",
			"quoted cells":        `"` + strings.Join(lines, "\"\r\n\"") + "\"\r\n",
			"empty cells":         strings.Join(lines, ";;\r\n") + ";;\r\n",
			"quoted by mail":      "> " + strings.Join(lines, "\n> ") + "\n",
			"long dashes":         strings.ReplaceAll(text, "--", "–"),
		} {
			try(way, content, true)
		}
	}
}

func inUTF16(order binary.AppendByteOrder, text string) string {
	var b []byte
	for _, unit := range utf16.Encode([]rune("\ufeff" + text)) {
		b = order.AppendUint16(b, unit)
	}
	return string(b)
}

func textFiles(t *testing.T) map[string]textFile {
	dir := t.TempDir()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	file := func(name, text string) string {
		path := filepath.Join(dir, name)
		must(os.WriteFile(path, []byte(text), 0o600))
		return path
	}
	keys, err := i2p.GenerateKeys()
	must(err)
	ca, err := pki.NewCA(pki.NewCluster())
	must(err)
	id := pki.Identity{Cluster: ca.Cluster(), Role: pki.Backend, Name: "web"}
	token, err := ca.NewToken(id, []string{"192.0.2.1:7660"}, time.Now().Add(time.Hour))
	must(err)
	key, err := pki.NewKey()
	must(err)
	cert, err := ca.Issue(id, key.Public(), 0, time.Now())
	must(err)
	node, err := pki.NewCredentials(key, cert, ca.CertPEM())
	must(err)
	must(node.Save(dir))
	must(nodedir.Info{Cluster: ca.Cluster(), Role: "backend", Name: "web", Balancers: []string{"192.0.2.1:7660"}}.Write(dir))
	identity := func() (any, error) {
		c, err := pki.Load(dir)
		if err != nil {
			return nil, err
		}
		return c.Identity(), nil
	}
	pair := func() (any, error) {
		c, err := userfile.KeyPair(filepath.Join(dir, "node.crt"), filepath.Join(dir, "node.key"))
		return len(c.Certificate), err
	}

	users, err := sambridge.OpenUsers(filepath.Join(dir, "sam.users"))
	must(err)
	must(users.Add("joe", "s3cret"))
	_, err = link.KeepAccess(filepath.Join(dir, "router.access"), "192.0.2.1:7670")
	must(err)
	must(os.Mkdir(filepath.Join(dir, "plugins"), 0o755))
	plugins, err := catalog.Open(filepath.Join(dir, "plugins"))
	must(err)
	program := file("program", "a program")
	must(os.Chmod(program, 0o700))
	settings := file("site.toml", "root = \"/srv/www\" # Grüße\n")
	_, err = plugins.Add(catalog.Entry{Name: "site", Settings: settings}, program)
	must(err)
	signer := file("signer.crt", signerCertificate(t))
	network := file("network.toml", "id = 7\nreseed = [\"https://192.0.2.1/\"]\nsigners = [\"signer.crt\"]\n")
	readNetwork := func() (any, error) {
		n, err := router.ReadNetwork(network)
		if err != nil {
			return nil, err
		}
		return len(n.Reseed.Signers), nil
	}
	identityOfRouter := func() (any, error) {
		info, err := router.Describe(router.Config{Dir: filepath.Join(dir, "router"), Network: &router.Network{ID: 99}})
		if err != nil {
			return nil, err
		}
		return info.Hash(), nil
	}
	_, err = identityOfRouter() // generates the keys
	must(err)
	peers := file("peers.json", `[{"id":"b1","address":"192.0.2.1:7660"}]`+"\n")
	join, secret, private := file("join.token", token.Text()+"\n"), file("admin.token", strings.Repeat("0123456789abcdef", 2)+"\n"), file("keys", keys.Base64()+"\n")
	return map[string]textFile{
		"node.json":                {path: filepath.Join(dir, "node.json"), read: func() (any, error) { return nodedir.Read(dir) }},
		"a node's certificate":     {path: filepath.Join(dir, "node.crt"), read: identity},
		"a node's key":             {path: filepath.Join(dir, "node.key"), read: identity},
		"a server's certificate":   {path: filepath.Join(dir, "node.crt"), read: pair},
		"a reseed signer":          {path: signer, read: readNetwork},
		"a private network":        {path: network, read: readNetwork},
		"a Destination's keys":     {path: private, read: func() (any, error) { return addressOf(i2p.ReadKeyFile(private)) }},
		"an invitation":            {path: join, read: func() (any, error) { return inviteOf(readToken(nil, join)) }},
		"an admin token":           {path: secret, exact: true, read: func() (any, error) { return admin.ReadToken(secret) }},
		"a password":               {path: secret, exact: true, read: func() (any, error) { return userfile.ReadSecret(secret, "password") }},
		"a recovery peer list":     {path: peers, read: func() (any, error) { return raftstate.ReadPeers(dir) }},
		"users of the SAM bridge":  {path: filepath.Join(dir, "sam.users"), read: func() (any, error) { return usersOf(sambridge.OpenUsers(filepath.Join(dir, "sam.users"))) }},
		"a router's keys":          {path: filepath.Join(dir, "router", "router.keys"), read: identityOfRouter},
		"a router's access file":   {path: filepath.Join(dir, "router.access"), read: func() (any, error) { return link.ReadAccess(filepath.Join(dir, "router.access")) }},
		"the catalog of plugins":   {path: filepath.Join(dir, "plugins", "catalog.toml"), read: func() (any, error) { return plugins.Info("site") }},
		"the settings of a plugin": {path: settings, exact: true, read: func() (any, error) { return wordsOf(plugins.Settings(catalog.Entry{Name: "site", Settings: settings})) }},
	}
}

func addressOf(k *i2p.Keys, err error) (any, error) {
	if err != nil {
		return nil, err
	}
	return k.Destination.Base32(), nil
}

func inviteOf(t *pki.Token, err error) (any, error) {
	if err != nil {
		return nil, err
	}
	return t.Invite, nil
}

func usersOf(u *sambridge.Users, err error) (any, error) {
	if err != nil {
		return nil, err
	}
	return u.Names(), nil
}

func wordsOf(text string, err error) (any, error) { return strings.Fields(text), err }

// signerCertificate returns a reseed signer's certificate in the format that stock routers use.
func signerCertificate(t *testing.T) string {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	c := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "joe@mail.i2p"}, NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, c, c, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
}

// TestBinaryFilesSavedAsText checks the error for a binary file that was saved or copied as text.
// It must name the file and the cause.
func TestBinaryFilesSavedAsText(t *testing.T) {
	t.Parallel()
	secret, err := keystore.IdentityFile(identityFile(t))
	if err != nil {
		t.Fatal(err)
	}
	content, err := os.ReadFile(keyFile(t))
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "file")
	for kind, read := range map[string]func() error{
		"a Destination's keys": func() error { _, err := i2p.ReadKeyFile(path); return err },
		"sealed keys":          func() error { _, err := keystore.Open(path, secret); return err },
		"a backup":             func() error { _, err := backupfile.Read(path); return err },
		"a reseed file":        func() error { _, err := reseed.ReadFile(path, reseed.Config{}); return err },
		"a router.info":        func() error { return netdb.CheckFile(path) },
	} {
		for way, test := range map[string]struct{ content, want string }{
			"UTF-8":              {strings.ToValidUTF8(string(content), "\ufffd"), "saved or sent as text"},
			"a byte-order mark":  {"\ufeff" + string(content), "saved or sent as text"},
			"in hexadecimal":     {fmt.Sprintf("%x\n", content), "text"},
			"in UTF-16":          {inUTF16(binary.LittleEndian, string(content)), "saved or sent as text"},
			"a mail with a link": {"Here is the file:\r\nhttp://example.i2p/\r\n", "text"},
		} {
			if err := os.WriteFile(path, []byte(test.content), 0o600); err != nil {
				t.Fatal(err)
			}
			if err := read(); err == nil || !strings.Contains(err.Error(), test.want) || !strings.Contains(err.Error(), path) {
				t.Errorf("%s, %s: error = %v, want the path and %q", kind, way, err, test.want)
			}
		}
	}
}
