package keystore

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"filippo.io/age"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// createFile creates a key file and returns its path.
func createFile(t *testing.T, keys *i2p.Keys, s *Secret) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "destination.age")
	if err := Create(path, keys, s); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestCreateAndOpen(t *testing.T) {
	for kind, s := range kinds(t) {
		keys := newTestKeys(t)
		path := createFile(t, keys, s)
		got, err := Open(path, s)
		if err != nil || !bytes.Equal(got.Bytes(), keys.Bytes()) {
			t.Errorf("%s: Open = %v, %v; want the original keys", kind, got, err)
		}
		if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("%s: mode = %v, %v; want 0600", kind, info.Mode(), err)
		}
		if files, _ := os.ReadDir(filepath.Dir(path)); len(files) != 1 {
			t.Errorf("%s: %d files in the directory after Create, want 1", kind, len(files))
		}
		if b, _ := os.ReadFile(path); bytes.Contains(b, keys.Signing) || bytes.Contains(b, keys.Destination.Bytes()) {
			t.Errorf("%s: file contains the keys in plaintext", kind)
		}
	}
}

func TestNeverOverwritten(t *testing.T) {
	s, keys := identity(t), newTestKeys(t)
	path := createFile(t, keys, s)
	sealed, _ := ReadSealed(path)
	for op, err := range map[string]error{"Create": Create(path, newTestKeys(t), s), "WriteSealed": WriteSealed(path, sealed)} {
		if !errors.Is(err, fs.ErrExist) || !strings.Contains(err.Error(), path) || !strings.Contains(err.Error(), "move it away") {
			t.Errorf("%s on an existing file = %v, want ErrExist with the path and a hint", op, err)
		}
	}
	if got, err := Open(path, s); err != nil || got.Destination != keys.Destination {
		t.Errorf("Open = %v, %v; want the original keys", got, err)
	}
	if files, _ := os.ReadDir(filepath.Dir(path)); len(files) != 1 {
		t.Errorf("%d files in the directory after the refused writes, want 1", len(files))
	}
}

func TestCreateRefusesUnusableKeys(t *testing.T) {
	keys := newTestKeys(t)
	keys.Signing = newTestKeys(t).Signing
	path := filepath.Join(t.TempDir(), "destination.age")
	if err := Create(path, keys, identity(t)); !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), path) {
		t.Errorf("Create = %v, want ErrInvalid naming the file", err)
	}
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Stat after a refused Create = %v, want ErrNotExist", err)
	}
}

func TestWrongSecret(t *testing.T) {
	right, other := kinds(t), kinds(t)
	other["passphrase"] = passphrase(t, "correct mouse")
	for kind, s := range right {
		path := createFile(t, newTestKeys(t), s)
		for given, wrong := range other {
			keys, err := Open(path, wrong)
			if !errors.Is(err, ErrWrongSecret) || keys != nil || !strings.Contains(err.Error(), path) {
				t.Errorf("%s file opened with a wrong %s = %v, %v; want ErrWrongSecret naming the file", kind, given, keys, err)
				continue
			}
			want := "the file needs a" // for a secret of the other kind
			if given == kind {
				want = `given to "onelease cluster init"`
			}
			if text := err.Error(); !strings.Contains(text, want) || strings.Contains(text, "mouse") {
				t.Errorf("%s file opened with a wrong %s = %v, want it to contain %q but not the secret", kind, given, err, want)
			}
		}
	}
}

func TestEveryTamperedByteIsRefused(t *testing.T) {
	switches.SkipUnlessSlow(t)
	for kind, s := range kinds(t) {
		path := createFile(t, newTestKeys(t), s)
		sealed, err := ReadSealed(path)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := unseal(sealed, s); err != nil {
			t.Fatal(err)
		}
		for i := range sealed {
			bad := bytes.Clone(sealed)
			bad[i] ^= 1 << (i % 8)
			if keys, err := unseal(bad, s); keys != nil || (!errors.Is(err, ErrDamaged) && !errors.Is(err, ErrWrongSecret)) {
				t.Errorf("%s: unseal with byte %d of %d changed = %v, %v; want ErrDamaged or ErrWrongSecret", kind, i, len(sealed), keys, err)
			}
		}
		for n := len(sealed) - 1; n >= 0; n -= 1 + n%9 {
			if keys, err := unseal(sealed[:n], s); keys != nil || !errors.Is(err, ErrDamaged) {
				t.Errorf("%s: unseal of the first %d of %d bytes = %v, %v; want ErrDamaged", kind, n, len(sealed), keys, err)
			}
		}
		if keys, err := unseal(append(sealed, 0), s); keys != nil || !errors.Is(err, ErrDamaged) {
			t.Errorf("%s: unseal with an extra byte = %v, %v; want ErrDamaged", kind, keys, err)
		}
	}
}

func TestOpenRefuses(t *testing.T) {
	s := passphrase(t, "correct horse")
	seal := func(plain []byte, logN int) string {
		var b bytes.Buffer
		r, _ := age.NewScryptRecipient("correct horse")
		r.SetWorkFactor(logN)
		w, err := age.Encrypt(&b, r)
		if err != nil {
			t.Fatal(err)
		}
		w.Write(plain)
		w.Close()
		return b.String()
	}
	keys := newTestKeys(t)
	hostile := strings.Replace(seal(keys.Bytes(), 1), " 1\n", " 30\n", 1) // would need 1 TiB of memory
	for name, c := range map[string]struct{ content, hint string }{
		"empty":           {"", "not an age file"},
		"a passphrase":    {"correct horse", "not an age file"},
		"keys not sealed": {string(keys.Bytes()), "not an age file"},
		"keys in base64":  {keys.Base64(), "not an age file"},
		"too large":       {seal(make([]byte, maxSealed), 1), "bytes"},
		"no keys inside":  {seal([]byte("hello"), 1), "not a Destination's keys"},
		"hostile":         {hostile, "work factor"},
	} {
		path := testkit.TempFile(t, "secret", c.content, 0o600)
		got, err := Open(path, s)
		if !errors.Is(err, ErrDamaged) || got != nil {
			t.Errorf("%s: Open = %v, %v; want ErrDamaged", name, got, err)
			continue
		}
		if text := err.Error(); !strings.Contains(text, path) || !strings.Contains(text, c.hint) {
			t.Errorf("%s: error = %q, want the path and %q", name, text, c.hint)
		}
		for _, secret := range []string{"correct horse", string(keys.Signing), keys.Base64()[:40]} {
			if strings.Contains(err.Error(), secret) {
				t.Errorf("%s: the error quotes the file: %v", name, err)
			}
		}
	}
}

func TestOpenWithoutFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "destination.age")
	if _, err := Open(path, passphrase(t, "x")); !errors.Is(err, fs.ErrNotExist) || !strings.Contains(err.Error(), path) || !strings.Contains(err.Error(), "cluster init") {
		t.Errorf("Open = %v, want ErrNotExist with the path and a hint", err)
	}
	if _, err := ReadSealed(path); !errors.Is(err, fs.ErrNotExist) || !strings.Contains(err.Error(), path) {
		t.Errorf("ReadSealed = %v, want ErrNotExist with the path", err)
	}
}

func TestSealedGoesToAnotherBalancer(t *testing.T) {
	for kind, s := range kinds(t) {
		keys := newTestKeys(t)
		sealed, err := ReadSealed(createFile(t, keys, s))
		if err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(t.TempDir(), "destination.age")
		if err := WriteSealed(path, sealed); err != nil {
			t.Fatal(err)
		}
		if got, err := Open(path, s); err != nil || !bytes.Equal(got.Bytes(), keys.Bytes()) {
			t.Errorf("%s: Open = %v, %v; want the original keys", kind, got, err)
		}
		if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("%s: mode = %v, %v; want 0600", kind, info.Mode(), err)
		}
	}
}

func TestSealedMustBeAnAgeFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "destination.age")
	for name, b := range map[string][]byte{"empty": nil, "plain keys": newTestKeys(t).Bytes(), "large": make([]byte, maxSealed+1)} {
		if err := WriteSealed(path, b); !errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), path) {
			t.Errorf("WriteSealed of %s = %v, want ErrDamaged naming the file", name, err)
		}
		if got, err := ReadSealed(testkit.TempFile(t, "secret", string(b), 0o600)); !errors.Is(err, ErrDamaged) || got != nil {
			t.Errorf("ReadSealed of %s = %d bytes, %v; want ErrDamaged", name, len(got), err)
		}
	}
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Stat after a refused WriteSealed = %v, want ErrNotExist", err)
	}
}

// TestWorkFactorOfNewFiles checks that new passphrases get the full work factor. For speed, it uses
// a factor of 1 to check that the factor is written to the file.
func TestWorkFactorOfNewFiles(t *testing.T) {
	s, err := Passphrase([]byte("correct horse"))
	if err != nil || s.logN != 18 {
		t.Fatalf("scrypt work factor = %d, %v; want 18", s.logN, err)
	}
	s.logN = 1
	sealed, err := seal(newTestKeys(t), s)
	if err != nil {
		t.Fatal(err)
	}
	if stanza := strings.Split(string(sealed), "\n")[1]; !strings.HasPrefix(stanza, "-> scrypt ") || !strings.HasSuffix(stanza, " 1") {
		t.Errorf("first stanza = %q, want scrypt with work factor 1", stanza)
	}
}

// TestSavedOnWindows checks that a byte-order mark and trailing newlines are not part of a
// passphrase or an identity.
func TestSavedOnWindows(t *testing.T) {
	keys := newTestKeys(t)
	path := filepath.Join(t.TempDir(), "keys.age")
	if err := Create(path, keys, passphrase(t, "correct horse")); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{
		"UTF-8": "\ufeffcorrect horse\r\n", "empty lines": "correct horse\n\n\n", "UTF-16": "\xff\xfec\x00o\x00r\x00r\x00e\x00c\x00t\x00 \x00h\x00o\x00r\x00s\x00e\x00\r\x00\n\x00",
	} {
		s, err := PassphraseFile(testkit.TempFile(t, "secret", text, 0o600))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := Open(path, s); err != nil || s.Marked() {
			t.Errorf("%s: Open = %v, Marked = %v; want nil and false", name, err, s.Marked())
		}
	}
	if _, err := IdentityFile(testkit.TempFile(t, "secret", "\ufeff"+newIdentityText(t)+"\r\n", 0o600)); err != nil {
		t.Error(err)
	}
}

// TestMarkedPassphrase checks that keys that an earlier version sealed with a byte-order mark in
// the passphrase open both with that file and with the bare passphrase.
func TestMarkedPassphrase(t *testing.T) {
	keys := newTestKeys(t)
	path := filepath.Join(t.TempDir(), "keys.age")
	if err := Create(path, keys, passphrase(t, "\ufeffcorrect horse")); err != nil {
		t.Fatal(err)
	}
	for _, text := range []string{"\ufeffcorrect horse\r\n", "correct horse\n"} {
		s, err := PassphraseFile(testkit.TempFile(t, "secret", text, 0o600))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := Open(path, s); err != nil || !s.Marked() {
			t.Errorf("passphrase %q: Open = %v, Marked = %v; want nil and true", text, err, s.Marked())
		}
	}
	lines := filepath.Join(t.TempDir(), "keys.age")
	if err := Create(lines, keys, passphrase(t, "correct horse\n")); err != nil {
		t.Fatal(err)
	}
	s, err := PassphraseFile(testkit.TempFile(t, "secret", "correct horse\n\n", 0o600))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := Open(lines, s); err != nil || !s.Marked() {
		t.Errorf("sealed with a trailing newline: Open = %v, Marked = %v; want nil and true", err, s.Marked())
	}
	s = passphrase(t, "battery staple")
	if _, err := Open(path, s); err == nil || !strings.Contains(err.Error(), "wrong secret") || s.Marked() {
		t.Errorf("Open with another passphrase = %v, want a wrong secret error", err)
	}
}
