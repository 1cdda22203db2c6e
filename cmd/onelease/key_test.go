package main

import (
	"bytes"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/operator/keyfile"
)

// golden is a key file that i2pd wrote.
const (
	golden    = "../../i2p/testdata/tunnel-sig7.dat"
	goldenB32 = "y6p4mvs63d2rkpprfln3rpqi77a6wa2mr536x6sd4p5obdkgj2iq.b32.i2p"
)

// key runs a key command that must succeed.
func key(t *testing.T, args ...string) string {
	t.Helper()
	r := runInProcess(t.Context(), "", append([]string{"key"}, args...)...)
	if r.code != 0 {
		t.Fatalf("key %s: %s", strings.Join(args, " "), r.stderr)
	}
	return r.stdout
}

// showKey returns the output of key show for a file.
func showKey(t *testing.T, path string) keyView {
	t.Helper()
	return decode[keyView](t, key(t, "show", path, "--json"))
}

// TestKeyGenerate checks that key generate creates keys that cluster init accepts, and never
// overwrites a file.
func TestKeyGenerate(t *testing.T) {
	path := filepath.Join(t.TempDir(), "site.dat")
	b32 := strings.TrimSpace(key(t, "generate", path))
	if v := showKey(t, path); v.Address != b32 || v.Mode != "0600" || v.Format != "dat" || v.NotInCluster != "" || v.Offline != nil {
		t.Errorf("key generate printed %s, but key show = %+v; want that address in a dat file with mode 0600", b32, v)
	}
	before, _ := os.ReadFile(path)
	if r := runInProcess(t.Context(), "", "key", "generate", path); r.code != exitFailed || !strings.Contains(r.stderr, "already exists") {
		t.Errorf("second key generate = %+v, want an error that the file exists", r)
	}
	if after, err := os.ReadFile(path); err != nil || !bytes.Equal(before, after) {
		t.Errorf("the second key generate changed the existing file (read error: %v)", err)
	}
	dir := filepath.Join(t.TempDir(), "b1")
	do(t, "cluster", "init", "--dir", dir, "--name", "b1", "--address", "127.0.0.1:1", "--keys", path, "--no-stored-keys")
}

func TestKeyGenerateOther(t *testing.T) {
	path := filepath.Join(t.TempDir(), "other.b64")
	v := decode[keyView](t, key(t, "generate", path, "--type", "1", "--format", "base64", "--vanity", "Ok", "--json"))
	if v.SignatureType != "ECDSA_SHA256_P256" || v.Format != "base64" || !strings.HasPrefix(v.Address, "ok") || v.NotInCluster != "" || v != showKey(t, path) {
		t.Errorf("key generate = %+v, want a base64 ECDSA_SHA256_P256 key with the prefix ok that matches key show", v)
	}
}

// TestVanityInterrupted checks that Ctrl-C stops a search without leaving a file.
func TestVanityInterrupted(t *testing.T) {
	dir := t.TempDir()
	d := start(t, "key", "generate", filepath.Join(dir, "site.dat"), "--vanity", "aaaaaaaa")
	d.awaitLog("on average.\n")
	d.cmd.Process.Signal(os.Interrupt)
	if got := code(t, waitOrKill(d.cmd)); got != exitFailed || !strings.Contains(d.log(), "interrupted: nothing was written") {
		t.Errorf("exit code after SIGINT = %d, want a failure that reports the interruption; log:\n%s", got, d.log())
	}
	if left, err := os.ReadDir(dir); len(left) > 0 || err != nil {
		t.Errorf("directory contains %v, %v; want it empty", left, err)
	}
}

func TestProgress(t *testing.T) {
	got := describeSearch(15e6, 33554432, 3*time.Second)
	if want := "15 million tried, 5 million/s; chance so far 36 %; about 7 s more"; got != want {
		t.Errorf("describeSearch = %q, want %q", got, want)
	}
	if line := describeSearch(1.234e12, math.Pow(32, 8), 34*time.Hour); len(line) > 79 {
		t.Errorf("progress line has %d characters, want at most 79: %s", len(line), line)
	}
	for d, want := range map[time.Duration]string{
		time.Millisecond: "under a second", 90 * time.Second: "90 s", 90 * time.Minute: "90 minutes", 36 * time.Hour: "36 hours",
		1000 * time.Hour: "42 days", 30000 * time.Hour: "3 years",
	} {
		if got := longDuration(d); got != want {
			t.Errorf("longDuration(%v) = %q, want %q", d, got, want)
		}
	}
}

// TestKeyMoves checks that a key file written by i2pd is unchanged by an import and export round
// trip.
func TestKeyMoves(t *testing.T) {
	dir := t.TempDir()
	dat, b64, again := filepath.Join(dir, "site.dat"), filepath.Join(dir, "site.b64"), filepath.Join(dir, "again.dat")
	key(t, "import", golden, dat)
	key(t, "export", dat, "--output", b64)
	printed := key(t, "export", dat, "--output", "-")
	if content, _ := os.ReadFile(b64); string(content) != printed {
		t.Error("export to stdout differs from export to a file")
	}
	if r := runInProcess(t.Context(), printed, "key", "import", "-", again); r.code != 0 || !strings.Contains(r.stdout, goldenB32) {
		t.Errorf("key import from stdin = %+v, want %s", r, goldenB32)
	}
	want, err := os.ReadFile(golden)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(again); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the keys differ after export and import (read error: %v)", err)
	}
	for path, format := range map[string]string{dat: "dat", b64: "base64", again: "dat"} {
		if v := showKey(t, path); v.Address != goldenB32 || v.Mode != "0600" || v.Format != format {
			t.Errorf("key show %s = %+v, want the golden address, mode 0600 and format %s", path, v, format)
		}
	}
}

// TestKeyShowIsPublic checks that key show prints no private key material for any key type, and
// warns about a file that others can read.
func TestKeyShowIsPublic(t *testing.T) {
	files, err := filepath.Glob("../../i2p/testdata/tunnel-sig*.dat")
	if err != nil || len(files) < 5 {
		t.Fatalf("key files = %v, %v; want at least 5", files, err)
	}
	for _, path := range files {
		keys, err := i2p.ReadKeyFile(path)
		if err != nil {
			continue // GOST
		}
		open := readableCopy(t, path)
		for _, args := range [][]string{{"show", open}, {"show", open, "--json"}} {
			out := key(t, args...)
			if !strings.Contains(out, keys.Destination.Base32()) || !strings.Contains(out, "chmod 600") {
				t.Errorf("key show printed:\n%s\nwant the address and a chmod hint", out)
			}
			private := i2p.Base64.EncodeToString(keys.Bytes()[keys.Destination.Size():])
			for i := 0; i+12 <= len(private); i++ {
				if part := private[i : i+12]; part != "AAAAAAAAAAAA" && strings.Contains(out, part) {
					t.Fatalf("%s: key show printed private key material %q", path, part)
				}
			}
		}
	}
}

// TestKeyDocs runs the commands of docs/keys.md in order.
func TestKeyDocs(t *testing.T) {
	page, err := os.ReadFile("../../docs/keys.md")
	if err != nil {
		t.Fatal(err)
	}
	t.Chdir(t.TempDir())
	ran := 0
	for line := range strings.Lines(string(page)) {
		command, ok := strings.CutPrefix(line, "    onelease ")
		command, _, _ = strings.Cut(command, "#")
		if !ok || !strings.HasPrefix(command, "key ") {
			continue
		}
		ran++
		if r := runInProcess(t.Context(), "", strings.Fields(command)...); r.code != 0 {
			t.Errorf("%s: %s", command, r.stderr)
		}
	}
	if ran < 7 {
		t.Errorf("ran %d commands, want at least 7", ran)
	}
}

// TestKeyOffline checks that a transient key signs for the Destination, and that key rotate
// replaces it.
func TestKeyOffline(t *testing.T) {
	own, path := keyFile(t), filepath.Join(t.TempDir(), "transient.b64")
	v := decode[keyView](t, key(t, "offline", own, path, "--for", "90d", "--type", "1", "--format", "base64", "--json"))
	if left := time.Until(v.Offline.Expires); left > 90*24*time.Hour || left < 90*24*time.Hour-time.Minute || v.Offline.Expired {
		t.Errorf("transient key is valid for %v, want 90 days", left)
	}
	if v.Address != showKey(t, own).Address || v.Offline.SignatureType != "ECDSA_SHA256_P256" || v.NotInCluster == "" {
		t.Errorf("key offline = %+v, want the master key's address and an ECDSA_SHA256_P256 transient key", v)
	}
	before, err := i2p.ReadKeyFile(path) // also verifies the offline signature
	if err != nil {
		t.Fatal(err)
	}
	signature, err := before.Sign([]byte("message"))
	if err == nil {
		err = before.Offline.Key.Verify([]byte("message"), signature)
	}
	if err != nil {
		t.Error(err)
	}
	rotated := decode[keyView](t, key(t, "rotate", path, "--own", own, "--for", "2w", "--json"))
	after, err := i2p.ReadKeyFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if rotated.Address != v.Address || rotated.Format != "base64" || rotated.Mode != "0600" || string(after.Signing) == string(before.Signing) {
		t.Errorf("key rotate = %+v, want a new key with the same address, format and mode", rotated)
	}
}

// TestKeyExpired checks that key show reports an expired transient key.
func TestKeyExpired(t *testing.T) {
	own, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	keys, err := keyfile.Transient(own, i2p.SigEd25519, time.Now().Add(-time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "old.dat")
	if err := i2p.WriteKeyFile(path, keys, i2p.KeyBinary); err != nil {
		t.Fatal(err)
	}
	if out := key(t, "show", path); !strings.Contains(out, "expired on") || !strings.Contains(out, "onelease key rotate") || !showKey(t, path).Offline.Expired {
		t.Errorf("key show printed:\n%s\nwant the expiry and a hint to rotate", out)
	}
}

// TestKeyBadInput checks that errors name the mistake and suggest a fix, and that no file is
// written.
func TestKeyBadInput(t *testing.T) {
	own, other, dir := keyFile(t), keyFile(t), t.TempDir()
	transient := filepath.Join(t.TempDir(), "transient.dat")
	key(t, "offline", own, transient, "--for", "1h")
	keys, err := i2p.ReadKeyFile(own)
	if err != nil {
		t.Fatal(err)
	}
	raw := keys.Bytes()
	raw[len(raw)-1] ^= 1
	public := secretFile(t, keys.Destination.Base64())
	before, _ := os.ReadFile(transient)
	for _, test := range []struct {
		args, stdin string
		code        int
		want        []string
	}{
		{"generate NEW --type 9", "", exitUsage, []string{`--type "9"`, "EdDSA_SHA512_Ed25519"}},
		{"generate NEW --type Ed25519ph", "", exitUsage, []string{"--type"}},
		{"generate NEW --format pem", "", exitUsage, []string{`--format "pem"`, "dat or base64"}},
		{"generate NEW --vanity=", "", exitUsage, []string{"empty prefix"}},
		{"generate NEW --vanity shop1", "", exitUsage, []string{`'1'`, "a-z and 2-7"}},
		{"generate NEW --vanity aaaaaaaaaaa", "", exitUsage, []string{"years", "fewer characters"}},
		{"generate NEW --vanity aaaaaaaaaaaaa", "", exitUsage, []string{"13 characters", "at most 11"}},
		{"generate NOWHERE/x --vanity a", "", exitFailed, []string{"no such file or directory"}},
		{"import NOWHERE NEW", "", exitFailed, []string{"no such file"}},
		{"import OWN", "", exitUsage, []string{"no new file given"}},
		{"import", "", exitUsage, []string{"no source given"}},
		{"import OWN NEW x", "", exitUsage, []string{`unexpected argument "x"`}},
		{"import OWN OTHER", "", exitFailed, []string{"exists", "move that file"}},
		{"import PUBLIC NEW", "", exitFailed, []string{"the public part", "DEST GENERATE"}},
		{"import - NEW", "hello", exitFailed, []string{"on stdin", "want a private key file"}},
		{"import - NEW", "", exitFailed, []string{"on stdin"}},
		{"import - NEW", string(raw), exitFailed, []string{"does not match"}},
		{"import - NEW", string(raw) + "x", exitFailed, []string{"trailing bytes"}},
		{"import - NEW", strings.Repeat("A", 20000), exitFailed, []string{"the key file may have at most 16 KiB"}},
		{"export OWN", "", exitUsage, []string{"--output is not set", "new file, or -"}},
		{"export OWN --output OTHER", "", exitFailed, []string{"exists"}},
		{"export OPEN --output NEW", "", exitFailed, []string{"chmod 600"}},
		{"show", "", exitUsage, []string{"no file given"}},
		{"show NOWHERE", "", exitFailed, []string{"no such file"}},
		{"offline OWN NEW", "", exitUsage, []string{"--for is not set", "90d"}},
		{"offline OWN NEW --for 90", "", exitUsage, []string{"--for 90", "with its unit"}},
		{"offline OWN NEW --for 59m", "", exitUsage, []string{"want 1h to 3650d"}},
		{"offline OWN NEW --for -3d", "", exitUsage, []string{"with its unit"}},
		{"offline OWN NEW --for 11111d", "", exitUsage, []string{"want 1h to 3650d"}},
		{"offline OPEN NEW --for 1d", "", exitFailed, []string{"chmod 600"}},
		{"offline TRANSIENT NEW --for 1d", "", exitFailed, []string{"has a transient key", "master key"}},
		{"offline OWN OTHER --for 1d", "", exitFailed, []string{"exists"}},
		{"rotate TRANSIENT --for 1d", "", exitUsage, []string{"--own is not set"}},
		{"rotate OTHER --own OWN --for 1d", "", exitFailed, []string{"cannot be replaced", "onelease key offline"}},
		{"rotate TRANSIENT --own OTHER --for 1d", "", exitFailed, []string{"same Destination"}},
		{"rotate TRANSIENT --own TRANSIENT --for 1d", "", exitFailed, []string{"cannot sign another"}},
		{"rotate TRANSIENT --own OPEN --for 1d", "", exitFailed, []string{"chmod 600"}},
	} {
		args := strings.NewReplacer(
			"NOWHERE", filepath.Join(dir, "nowhere"), "NEW", filepath.Join(dir, "new"), "OWN", own, "OTHER", other,
			"TRANSIENT", transient, "OPEN", readableCopy(t, own), "PUBLIC", public).Replace(test.args)
		r := runInProcess(t.Context(), test.stdin, append([]string{"key"}, strings.Fields(args)...)...)
		if r.code != test.code || r.stdout != "" {
			t.Errorf("%s: exit code %d, want %d; printed %q", test.args, r.code, test.code, r.stdout)
		}
		for _, want := range test.want {
			if !strings.Contains(r.stderr, want) {
				t.Errorf("%s: stderr %q does not contain %q", test.args, r.stderr, want)
			}
		}
		if strings.Contains(r.stderr, i2p.Base64.EncodeToString(raw)[866:900]) {
			t.Errorf("%s: the private key is in %q", test.args, r.stderr)
		}
	}
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("failed commands wrote %v, want no files", left)
	}
	if after, _ := os.ReadFile(transient); string(after) != string(before) {
		t.Error("a failed command changed the transient key's file")
	}
}
