package tunnelconf

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/userfile"
)

// convertPrivacy gives a new site the encrypted LeaseSet that t, the first section with its keys,
// describes. It leaves the options that it cannot convert to checkProtections.
func (t tunnel) convertPrivacy(s *site) {
	kind := t.find(privacy.OptionType)
	if kind == nil || kind.value != privacy.EncryptedType {
		return
	}
	t.take(kind.key)
	auth, prefix, err := privacy.ParseAuthType(t.text(privacy.OptionAuthType))
	if err != nil {
		t.failf(t.find(privacy.OptionAuthType), "%v", err)
		return
	}
	s.privacy.Auth = auth
	t.checkBlinding(s, kind)
	if !auth.HasClients() {
		return
	}
	if t.java {
		t.javaClients(&s.privacy, prefix)
	} else {
		t.i2pdClients(&s.privacy, prefix)
	}
	switch {
	case len(s.privacy.Clients) == 0:
		t.notef("has no clients, so nobody can visit it: add one with onelease client add")
	case t.CopyKeys == "":
		t.failf(kind, "the site's clients need a file of their own: name a directory with --copy-keys")
	default:
		s.clientsPath, _ = filepath.Abs(filepath.Join(t.CopyKeys, s.name+".clients")) // writing it reports a bad path
	}
}

// checkBlinding records an error if Onelease cannot publish the site under its b33 address.
func (t tunnel) checkBlinding(s *site, kind *option) {
	skip := "or leave the tunnel where it is, with --skip " + userfile.Quote(t.name)
	if len(t.OwnRouters) == 0 {
		t.failf(kind, "a private site needs Onelease routers: give --router NAME=DIR for an i2pd as the edge, %s", skip)
	}
	if s.source.keys != nil {
		if err := blind.CheckKeys(s.source.keys); err != nil {
			t.failf(kind, "%v; %s", err, strings.TrimPrefix(skip, "or "))
		}
	}
	if o := t.take("i2cp.leaseSetBlindedType"); o != nil && o.value != "11" && o.value != "RedDSA_SHA512_Ed25519" {
		t.failf(o, "Onelease blinds keys only as RedDSA: remove the option, %s", skip)
	}
}

// i2pdClients adds the clients of all options with the prefix, whatever follows it.
func (t tunnel) i2pdClients(s *privacy.Settings, prefix string) {
	for _, o := range t.options {
		if strings.HasPrefix(o.key, prefix) {
			t.addClient(s, o)
		}
	}
}

// javaClients adds the tunnel's own key, which Java I2P always authorises and shows as the shared key, and
// the numbered clients up to the first gap.
func (t tunnel) javaClients(s *privacy.Settings, prefix string) {
	if o := t.take(privacy.OptionKey); o != nil {
		key, err := blind.ParseKey(o.value)
		if err == nil {
			err = s.AddRenamed(privacy.Client{Name: "shared", Key: s.Auth.Listed(key)})
		}
		if err != nil {
			t.failf(o, "%v", err)
		}
	}
	for n := 0; ; n++ {
		o := t.find(prefix + "." + strconv.Itoa(n))
		if o == nil {
			return
		}
		t.addClient(s, o)
	}
}

func (t tunnel) addClient(s *privacy.Settings, o *option) {
	o.used = true
	if err := s.AddOption(o.value, t.java); err != nil {
		t.failf(o, "%v", err)
	}
}

// clientsFile returns the content of s.clientsPath.
func (s *site) clientsFile() string {
	return fmt.Sprintf("# The first clients of site %s. Later changes are made with onelease client.\n%s", s.name, privacy.FormatClients(s.privacy.Clients))
}

// repeatsPrivacy accepts the options of a later section of a private site that repeat those of its first.
func (t tunnel) repeatsPrivacy(s *site) {
	for _, o := range t.options {
		first := s.firstSection.find(o.key)
		repeated := first != nil && first.value == o.value && !o.misplaced
		if s.privacy.Auth != "" && repeated && strings.HasPrefix(o.key, "i2cp.leaseSet") {
			o.used = first.used
		}
	}
}

// writeClients writes a file of Result.Clients, unless an earlier import already did.
func writeClients(path, content string) error {
	if old, err := os.ReadFile(path); err == nil && string(old) == content {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return atomicfile.New(path, []byte(content), 0o600)
}
