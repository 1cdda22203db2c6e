package pki

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

var testSeal = Seal{1, 2, 3, 31: 0xff}

// openCAFiles writes the files of ca in the older format, with an unsealed key, and returns their
// directory.
func openCAFiles(t *testing.T, ca *CA) (dir string) {
	t.Helper()
	dir = t.TempDir()
	key, err := encodeKey(ca.key())
	if err != nil {
		t.Fatal(err)
	}
	if err := saveNew(dir, file{caKeyFile, secretMode, key}, file{caCertFile, publicMode, ca.CertPEM()}); err != nil {
		t.Fatal(err)
	}
	return dir
}

// TestSealedCAIssues checks that a sealed CA is the same CA after loading and can issue
// certificates.
func TestSealedCAIssues(t *testing.T) {
	ca := newTestCA(t)
	text, err := ca.MarshalSealed(testSeal)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := SaveAuthority(dir, text); err != nil {
		t.Fatal(err)
	}
	loaded, err := LoadSealed(dir, testSeal)
	if err != nil || loaded.Cluster() != ca.Cluster() || loaded.Pin() != ca.Pin() {
		t.Fatalf("saved %v with pin %v, but LoadSealed = %v, %v", ca, ca.Pin(), loaded, err)
	}
	key := newTestKey(t)
	cert, err := loaded.Issue(Identity{Cluster: ca.Cluster(), Role: Balancer, Name: "b2"}, key.Public(), 0, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := NewCredentials(key, cert, ca.CertPEM()); err != nil {
		t.Errorf("the original CA does not accept the certificate: %v", err)
	}
}

// TestSealedCAIsSealed checks that the sealed file does not reveal the key, and that only the right
// seal opens it.
func TestSealedCAIsSealed(t *testing.T) {
	ca, dir := newTestCA(t), t.TempDir()
	if err := ca.SaveSealed(dir, testSeal); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(dir, caSealedFile)
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	block, err := sealedBlock(text)
	scalar, keyErr := ca.key().Bytes()
	if err != nil || keyErr != nil || bytes.Contains(block, scalar) {
		t.Fatalf("the sealed block contains the key or cannot be checked: %v, %v", err, keyErr)
	}
	checkNoKeys(t, "the file", string(text), ca.key())
	if _, err := LoadSealed(dir, Seal{1}); !errors.Is(err, ErrSealed) || !strings.Contains(err.Error(), dir) {
		t.Errorf("LoadSealed with another seal = %v, want ErrSealed naming the directory", err)
	}
	corrupt := bytes.Clone(text)
	corrupt[len(corrupt)/2] ^= 1
	foreign, _ := newTestCA(t).sealed(testSeal)
	for name, b := range map[string][]byte{"corrupt": corrupt, "key of another CA": foreign, "truncated": text[:len(text)/2], "empty": nil, "trailing data": append(bytes.Clone(text), "x"...)} {
		if err := os.WriteFile(path, b, 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := LoadSealed(dir, testSeal); !errors.Is(err, ErrInvalid) || got != nil || !strings.Contains(err.Error(), "join again") {
			t.Errorf("%s: LoadSealed = %v, %v; want ErrInvalid with a hint", name, got, err)
		}
	}
	os.Chmod(path, 0o644)
	if _, err := LoadSealed(dir, testSeal); !errors.Is(err, ErrPermissions) || !strings.Contains(err.Error(), "chmod 600 "+path) {
		t.Errorf("LoadSealed with a world-readable key = %v, want ErrPermissions with a chmod hint", err)
	}
}

// TestSealFiles checks that files in the older format are sealed, even if an earlier attempt
// crashed partway.
func TestSealFiles(t *testing.T) {
	for name, crash := range map[string]func(ca *CA, dir string) error{
		"no crash": func(*CA, string) error { return nil },
		"crash before the unsealed key was removed": func(ca *CA, dir string) error {
			key, err := ca.sealed(testSeal)
			return errors.Join(err, writeNew(filepath.Join(dir, caSealedFile), file{caSealedFile, secretMode, key}))
		},
		"crash while the sealed key was being written": func(_ *CA, dir string) error {
			return os.WriteFile(filepath.Join(dir, ".new-1"), []byte("half"), 0o600)
		},
	} {
		ca := newTestCA(t)
		dir := openCAFiles(t, ca)
		if err := crash(ca, dir); err != nil {
			t.Fatal(err)
		}
		opened, err := LoadOpen(dir)
		if err != nil {
			t.Fatal(err)
		}
		if err := opened.SealFiles(dir, testSeal); err != nil {
			t.Errorf("%s: SealFiles: %v", name, err)
		}
		loaded, err := LoadSealed(dir, testSeal)
		if err != nil || !loaded.key().Equal(ca.key()) {
			t.Errorf("%s: LoadSealed = %v, %v; want the original key", name, loaded, err)
		}
		if HasOpen(dir) || !HasSealed(dir) {
			t.Errorf("%s: files = %v, want the sealed key and no unsealed key", name, names(t, dir))
		}
	}
}

// TestSealFilesReplacesNothing checks that SealFiles does not overwrite a sealed key that is
// different or cannot be opened, since it may be the only copy.
func TestSealFilesReplacesNothing(t *testing.T) {
	ca, other := newTestCA(t), newTestCA(t)
	for name, seal := range map[string]Seal{"another seal": {9}, "another key": testSeal} {
		dir := openCAFiles(t, ca)
		from := ca
		if seal == testSeal {
			from = other
		}
		key, err := from.sealed(seal)
		if err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(dir, caSealedFile)
		if err := os.WriteFile(path, key, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := ca.SealFiles(dir, testSeal); !errors.Is(err, ErrInvalid) {
			t.Errorf("%s: SealFiles = %v, want ErrInvalid", name, err)
		}
		if left, err := os.ReadFile(path); err != nil || !bytes.Equal(left, key) || !HasOpen(dir) {
			t.Errorf("%s: the sealed key changed or the unsealed key was removed: files %v, err %v", name, names(t, dir), err)
		}
	}
}

// TestSaveAuthority checks that SaveAuthority rejects anything but a certificate with a sealed key.
func TestSaveAuthority(t *testing.T) {
	ca, other := newTestCA(t), newTestCA(t)
	key, err := encodeKey(ca.key())
	if err != nil {
		t.Fatal(err)
	}
	sealed, _ := ca.sealed(testSeal)
	for name, b := range map[string][]byte{
		"empty":             nil,
		"no key":            ca.CertPEM(),
		"no certificate":    key,
		"unsealed key":      append(ca.CertPEM(), key...),
		"key of another CA": append(other.CertPEM(), key...),
		"truncated":         append(ca.CertPEM(), sealed[:len(sealed)-40]...),
	} {
		dir := t.TempDir()
		if err := SaveAuthority(dir, b); !errors.Is(err, ErrInvalid) || len(names(t, dir)) > 0 {
			t.Errorf("%s: SaveAuthority = %v, files %v; want ErrInvalid and no files", name, err, names(t, dir))
		}
	}
}

func TestLoadOpenRefuses(t *testing.T) {
	dir := openCAFiles(t, newTestCA(t))
	path := filepath.Join(dir, caKeyFile)
	os.Chmod(path, 0o644)
	if _, err := LoadOpen(dir); !errors.Is(err, ErrPermissions) || !strings.Contains(err.Error(), "chmod 600 "+path) {
		t.Errorf("LoadOpen with a world-readable key = %v, want ErrPermissions with a chmod hint", err)
	}
	os.Remove(path)
	if _, err := LoadOpen(dir); !errors.Is(err, fs.ErrNotExist) || !strings.Contains(err.Error(), path) {
		t.Errorf("LoadOpen without a key = %v, want fs.ErrNotExist naming the file", err)
	}
	key, _ := encodeKey(newTestCA(t).key())
	os.WriteFile(path, key, 0o600)
	if _, err := LoadOpen(dir); !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), dir) {
		t.Errorf("LoadOpen with another CA's key = %v, want ErrInvalid naming the directory", err)
	}
}

func TestSealIsNotPrinted(t *testing.T) {
	for format, text := range printed(t, testSeal) {
		if strings.Contains(text, "ff") || strings.Contains(text, "255") || strings.Contains(text, "FF") {
			t.Errorf("%s reveals the seal: %s", format, text)
		}
	}
	if got := fmt.Sprintf("%x", testSeal[:]); !strings.Contains(got, "ff") {
		t.Fatal("testSeal does not contain the byte that the test searches for")
	}
}

func FuzzSealedBlock(f *testing.F) {
	text, err := newTestCA(f).sealed(testSeal)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(text)
	f.Fuzz(func(t *testing.T, b []byte) {
		block, err := sealedBlock(b)
		if err == nil && len(block) <= nonceLen {
			t.Errorf("sealedBlock returned %d bytes, want more than a nonce", len(block))
		}
	})
}
