package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/i2p"
)

func TestKeyRegister(t *testing.T) {
	t.Parallel()
	file := keyFile(t)
	keys, err := i2p.ReadKeyFile(file)
	if err != nil {
		t.Fatal(err)
	}
	signed, text, _ := strings.Cut(strings.TrimSpace(do(t, "key", "register", file, "Example.i2p")), "#!sig=")
	sig, _ := i2p.Base64.DecodeString(text)
	if err := keys.Destination.SigningKey().Verify([]byte(signed), sig); err != nil || signed != "example.i2p="+keys.Destination.Base64() {
		t.Errorf("signature over %q: %v; want a valid signature over the lower-case name and Destination", signed, err)
	}
	fails(t, exitUsage, []string{"not an I2P host name"}, "", "key", "register", file, "example.com")
	fails(t, exitUsage, []string{"xn--"}, "", "key", "register", file, "my--site.i2p")
	do(t, "key", "register", file, "www.xn--bcher-kva.i2p")
	served := filepath.Join(t.TempDir(), "served.dat")
	do(t, "key", "offline", file, served, "--for", "1d")
	fails(t, exitUsage, []string{"transient key cannot register"}, "", "key", "register", served, "example.i2p")
}
