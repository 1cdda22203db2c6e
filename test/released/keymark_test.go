package released_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/test/released/releases"
	"github.com/onelease/onelease/test/testkit"
)

// markedKeys are the recorded key files of private sites.
var markedKeys = map[string]blind.Auth{
	"marked/address.dat":                blind.AddressOnly,
	"marked/psk.dat":                    blind.PSK,
	"marked/x25519.dat":                 blind.X25519,
	"marked/text.dat":                   blind.PSK,
	"single/sites/shop/destination.dat": blind.PSK,
}

func eachMarkedKey(t *testing.T, test func(t *testing.T, name string, auth blind.Auth)) {
	for _, release := range releases.Since("0.13") {
		for name, auth := range markedKeys {
			name = release.String() + "/" + name
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				test(t, name, auth)
			})
		}
	}
}

func TestKeyMarks(t *testing.T) {
	eachMarkedKey(t, func(t *testing.T, name string, auth blind.Auth) {
		if got := readKeys(t, name).Privacy(); got != string(auth) {
			t.Errorf("privacy = %q, want %q", got, auth)
		}
	})
	for _, release := range releases.Since("0.13") {
		if got := readKeys(t, release.String()+"/single/sites/blog/destination.dat").Privacy(); got != "" {
			t.Errorf("privacy of a public site of %s = %q, want none", release, got)
		}
	}
}

// TestMarkedKeyStartsNoPublicSite starts from nothing but the key file, and follows the advice.
func TestMarkedKeyStartsNoPublicSite(t *testing.T) {
	t.Parallel()
	eachMarkedKey(t, func(t *testing.T, name string, auth blind.Auth) {
		keyFile := copyOf(t, name)
		cfg := newMachineNetwork(t).config(filepath.Join(testkit.SocketDir(t), "site"), "one", "")
		cfg.Name = ""
		cfg.Keys = keyFile

		advice := fmt.Sprintf("private = %q", auth)
		if _, err := upprocess.Start(cfg); err == nil || !strings.Contains(err.Error(), advice) {
			t.Fatalf("start of a public site = %v, want a refusal with %s", err, advice)
		}

		cfg.Private = string(auth)
		got := runProcess(t, cfg).Sites()[0].Address()
		if want := privacy.Address(readKeys(t, name).Destination, auth); got != want {
			t.Errorf("address = %s, want %s", got, want)
		}
	})
}
