package i2p

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
)

func sampleRouterInfo(t testing.TB) (*RouterInfo, *RouterKeys) {
	keys, err := GenerateRouterKeys()
	if err != nil {
		t.Fatal(err)
	}
	ri, err := SignRouterInfo(RouterInfo{
		Published: time.Unix(1_700_000_000, 123_456_789),
		Addresses: []RouterAddress{
			{Cost: 3, Style: "NTCP2", Options: Mapping{"host": "192.0.2.1", "port": "4567", "v": "2"}},
			{Cost: 14, Style: "NTCP2", Options: Mapping{"caps": "4", "v": "2"}},
		},
		Options: Mapping{"caps": "LR", "netId": "99", "router.version": "0.9.66"},
	}, keys)
	if err != nil {
		t.Fatal(err)
	}
	return ri, keys
}

func TestRouterInfo(t *testing.T) {
	ri, keys := sampleRouterInfo(t)
	again, err := ParseRouterInfo(ri.Bytes())
	if err != nil {
		t.Fatal(err)
	}
	if err := again.Verify(); err != nil {
		t.Error(err)
	}
	if !again.Published.Equal(time.UnixMilli(1_700_000_000_123)) || len(again.Addresses) != 2 ||
		again.Addresses[0].Cost != 3 || again.Addresses[0].Options["host"] != "192.0.2.1" || again.Options["caps"] != "LR" {
		t.Errorf("parsed RouterInfo = %+v, want the sample's fields", again)
	}
	if key, ok := again.Identity.EncryptionKey(); !ok || !bytes.Equal(key[:], keys.Encryption.PublicKey().Bytes()) {
		t.Errorf("EncryptionKey = %x, %v; want the router's public key", key, ok)
	}
	if again.Hash() != keys.Identity.Hash() {
		t.Error("RouterInfo hash differs from the identity's hash")
	}
	changed := bytes.Clone(ri.Bytes())
	changed[len(changed)-100]++
	if other, err := ParseRouterInfo(changed); err == nil && !errors.Is(other.Verify(), ErrSignature) {
		t.Error("Verify of a modified RouterInfo did not return ErrSignature")
	}
}

func TestRouterInfoTooLong(t *testing.T) {
	_, keys := sampleRouterInfo(t)
	options := Mapping{}
	for i := range 20 {
		options[fmt.Sprint("family", i)] = strings.Repeat("x", 200)
	}
	if _, err := SignRouterInfo(RouterInfo{Published: time.Now(), Options: options}, keys); !errors.Is(err, ErrInvalid) {
		t.Errorf("SignRouterInfo = %v, want ErrInvalid, because i2pd would silently drop it", err)
	}
}

func TestRouterKeysStaySecret(t *testing.T) {
	_, keys := sampleRouterInfo(t)
	secret := fmt.Sprintf("%x", keys.Signing.Seed()[:8])
	for _, format := range []string{"%v", "%+v", "%#v", "%s"} {
		if text := fmt.Sprintf(format, *keys); strings.Contains(text, secret) || len(text) > 60 {
			t.Errorf("%s prints %q, want a short text without the private key", format, text)
		}
	}
}

func FuzzParseRouterInfo(f *testing.F) {
	ri, _ := sampleRouterInfo(f)
	f.Add(ri.Bytes())
	f.Fuzz(func(t *testing.T, b []byte) {
		ri, err := ParseRouterInfo(b)
		if err != nil {
			return
		}
		if !bytes.Equal(ri.Bytes(), b) {
			t.Error("RouterInfo does not encode to the parsed bytes")
		}
		_ = ri.Verify()
	})
}
