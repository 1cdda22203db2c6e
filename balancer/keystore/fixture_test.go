package keystore

import (
	"testing"

	"filippo.io/age"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit"
)

func newTestKeys(t testing.TB) *i2p.Keys {
	t.Helper()
	keys, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	return keys
}

// passphrase returns a Secret with a low work factor.
func passphrase(t testing.TB, text string) *Secret {
	t.Helper()
	s, err := Passphrase([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	s.logN = 1
	return s
}

func newIdentityText(t testing.TB) string {
	t.Helper()
	//lint:ignore SA1019 operators have such identities, and they must keep working
	i, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	return i.String()
}

func identity(t testing.TB) *Secret {
	t.Helper()
	s, err := IdentityFile(testkit.TempFile(t, "secret", newIdentityText(t)+"\n", 0o600))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// kinds returns a Secret of each kind.
func kinds(t testing.TB) map[string]*Secret {
	return map[string]*Secret{"passphrase": passphrase(t, "correct horse"), "identity": identity(t)}
}
