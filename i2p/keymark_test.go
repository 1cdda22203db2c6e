package i2p_test

import (
	"bytes"
	"os"
	"strings"
	"testing"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit"
)

func TestPrivacyMark(t *testing.T) {
	keys := testkit.Must(i2p.GenerateKeys())
	marked := testkit.Must(i2p.ParseKeys(keys.WithPrivacy("x25519").Bytes()))
	if keys.Privacy() != "" || marked.Privacy() != "x25519" {
		t.Errorf("Privacy = %q before and %q after marking, want none and x25519", keys.Privacy(), marked.Privacy())
	}
	if got := marked.WithPrivacy("psk").Privacy(); got != "psk" {
		t.Errorf("Privacy after a second mark = %q, want psk", got)
	}
	if !bytes.Equal(marked.WithPrivacy("").Bytes(), keys.Bytes()) {
		t.Error("the keys differ after the mark was removed")
	}
}

func TestMarkKeyFile(t *testing.T) {
	keys := testkit.Must(i2p.GenerateKeys())
	for name, encode := range map[string]func(*i2p.Keys) string{
		"dat":    func(k *i2p.Keys) string { return string(k.Bytes()) },
		"base64": func(k *i2p.Keys) string { return k.Base64() + "\n" },
		"sam3":   func(k *i2p.Keys) string { return k.Destination.Base64() + "\n" + k.Base64() },
	} {
		path := testkit.TempFile(t, "keys", encode(keys), 0o600)
		testkit.Check(t, i2p.MarkKeyFile(path, i2p.Hash{1}, "psk"))
		if string(testkit.Must(os.ReadFile(path))) != encode(keys) {
			t.Errorf("%s: the file of another Destination was changed", name)
		}

		testkit.Check(t, i2p.MarkKeyFile(path, keys.Destination.Hash(), "psk"))
		if string(testkit.Must(os.ReadFile(path))) != encode(keys.WithPrivacy("psk")) {
			t.Errorf("%s: the file does not hold the marked keys in its format", name)
		}
	}

	text := keys.Base64()
	wrapped := testkit.TempFile(t, "keys", text[:76]+"\n"+text[76:], 0o600)
	if err := i2p.MarkKeyFile(wrapped, keys.Destination.Hash(), "psk"); err == nil || !strings.Contains(err.Error(), "wrapped") {
		t.Errorf("marking wrapped text: %v, want an error", err)
	}
}

func FuzzPrivacyMark(f *testing.F) {
	f.Add([]byte(nil))
	f.Add([]byte("onelease-private psk" + strings.Repeat("\x00", 12)))
	f.Fuzz(func(t *testing.T, encryption []byte) {
		keys := &i2p.Keys{Encryption: encryption}
		if got := keys.WithPrivacy(""); got.Privacy() != "" || len(got.Encryption) != len(encryption) {
			t.Errorf("removing the mark from %x gives %x", encryption, got.Encryption)
		}
	})
}
