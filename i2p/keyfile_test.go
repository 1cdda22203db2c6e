package i2p

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	_ "github.com/onelease/onelease/test/testkit/seeded"
)

func TestReadKeyFileOfI2PD(t *testing.T) {
	for _, row := range readVectors(t, "tunnels.tsv") {
		name, b32 := row[0], row[5]
		k, err := ReadKeyFile(filepath.Join("testdata", name))
		if !sigType(t, row[1]).Known() { // GOST
			if !errors.Is(err, ErrUnsupported) {
				t.Errorf("%s: error %v, want ErrUnsupported", name, err)
			}
			continue
		}
		if err != nil {
			t.Error(err)
			continue
		}
		if k.Destination.Base32() != b32 {
			t.Errorf("%s: address = %v, want %s", name, k, b32)
		}
		raw, _ := os.ReadFile(filepath.Join("testdata", name))
		if !bytes.Equal(k.Bytes(), raw) {
			t.Errorf("%s: Bytes differs from the file", name)
		}
	}
}

func TestWriteKeyFile(t *testing.T) {
	plain := mustGenerate(t)
	for _, k := range []*Keys{plain, offlineKeys(t, plain)} {
		for _, format := range []KeyFormat{KeyBinary, KeyBase64} {
			path := filepath.Join(t.TempDir(), "keys")
			if err := WriteKeyFile(path, k, format); err != nil {
				t.Fatal(err)
			}
			again, err := ReadKeyFile(path)
			if err != nil {
				t.Fatal(err)
			}
			if !bytes.Equal(again.Bytes(), k.Bytes()) {
				t.Errorf("format %d: keys differ after a write and a read", format)
			}
			if err := CheckKeyFile(path); err != nil {
				t.Error(err)
			}
			if files, _ := os.ReadDir(filepath.Dir(path)); len(files) != 1 {
				t.Errorf("directory has %d files, want 1", len(files))
			}
		}
	}
}

func TestReadKeyFileBase64(t *testing.T) {
	k := mustGenerate(t)
	text := k.Base64()
	for name, content := range map[string]string{
		"bare":            text,
		"newline":         text + "\n",
		"Windows newline": text + "\r\n",
		"not padded":      strings.TrimRight(text, "=") + "\n",
		"wrapped":         text[:400] + "\n" + text[400:] + "\n",
		"indented":        "  " + text[:400] + "\n  " + text[400:] + "\n",
		"UTF-8 BOM":       "\ufeff" + text + "\r\n",
		"UTF-16":          string(utf16Bytes(text)),
		"sam3":            k.Destination.Base64() + "\n" + text,
		"quotes":          `"` + text + `"` + "\n",
		"DEST REPLY":      "DEST REPLY PUB=" + k.Destination.Base64() + " PRIV=" + text + "\n",
		"SESSION STATUS":  `SESSION STATUS RESULT=OK DESTINATION="` + text + `"`,
		"an assignment":   "PRIV=\"" + text + "\"\n",
		"plain alphabet":  strings.NewReplacer("-", "+", "~", "/").Replace(text),
	} {
		path := filepath.Join(t.TempDir(), "keys")
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if again, err := ReadKeyFile(path); err != nil || again.Destination != k.Destination {
			t.Errorf("%s: ReadKeyFile = %v, %v; want the original keys", name, again, err)
		}
	}
}

// utf16Bytes returns ASCII text in the encoding that Windows' Notepad calls Unicode.
func utf16Bytes(text string) []byte {
	b := []byte{0xff, 0xfe}
	for i := range len(text) {
		b = append(b, text[i], 0)
	}
	return b
}

func TestWriteKeyFileNeverOverwrites(t *testing.T) {
	path := filepath.Join(t.TempDir(), "keys")
	first, second := mustGenerate(t), mustGenerate(t)
	if err := WriteKeyFile(path, first, KeyBinary); err != nil {
		t.Fatal(err)
	}
	err := WriteKeyFile(path, second, KeyBinary)
	if !errors.Is(err, fs.ErrExist) || !strings.Contains(err.Error(), path) {
		t.Errorf("WriteKeyFile over an existing file = %v, want fs.ErrExist that names %s", err, path)
	}
	if k, err := ReadKeyFile(path); err != nil || k.Destination != first.Destination {
		t.Errorf("ReadKeyFile after the refused write = %v, %v; want the first keys", k, err)
	}
	if files, _ := os.ReadDir(filepath.Dir(path)); len(files) != 1 {
		t.Errorf("directory has %d files, want 1", len(files))
	}
}

func TestWriteKeyFileRefusesBrokenKeys(t *testing.T) {
	path := filepath.Join(t.TempDir(), "keys")
	k := mustGenerate(t)
	k.Signing = k.Signing[:31]
	if err := WriteKeyFile(path, k, KeyBinary); !errors.Is(err, ErrTruncated) {
		t.Errorf("WriteKeyFile with a truncated signing key = %v, want ErrTruncated", err)
	}
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		t.Error("key file exists after WriteKeyFile failed")
	}
}

// TestReadKeyFileErrors also checks that no error shows the content of the file.
func TestReadKeyFileErrors(t *testing.T) {
	valid := mustGenerate(t).Bytes()
	wrong := bytes.Clone(valid)
	wrong[len(wrong)-1] ^= 1
	for name, c := range map[string]struct {
		content  []byte
		want     error
		wantText string
	}{
		"empty":         {nil, ErrTruncated, "want a private key file"},
		"large":         {make([]byte, maxKeyFile+1), ErrInvalid, "the key file may have at most 16 KiB"},
		"text":          {[]byte("PRIV=secretsecretsecret!"), ErrInvalid, "the file is text"},
		"long text":     {[]byte(strings.Repeat("secret words ", 100)), ErrInvalid, "the file is text"},
		"PEM":           {[]byte("-----BEGIN PRIVATE KEY-----\nsecret"), ErrInvalid, "hold TLS or SSH keys"},
		"short base64":  {[]byte("secretsecretsecret"), ErrTruncated, "want a private key file"},
		"bad base64":    {[]byte("secret=secret"), ErrInvalid, "not I2P base64"},
		"wrong key":     {wrong, ErrInvalid, "does not match"},
		"wrong, base64": {[]byte(Base64.EncodeToString(wrong)), ErrInvalid, "does not match"},
	} {
		path := filepath.Join(t.TempDir(), "keys")
		if err := os.WriteFile(path, c.content, 0o600); err != nil {
			t.Fatal(err)
		}
		_, err := ReadKeyFile(path)
		if !errors.Is(err, c.want) || !strings.Contains(err.Error(), c.wantText) || !strings.Contains(err.Error(), path) {
			t.Errorf("%s: error %v, want %v that contains %q and the path", name, err, c.want, c.wantText)
		}
		if err != nil && strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: error reveals the file's content: %v", name, err)
		}
	}
	if _, err := ReadKeyFile(filepath.Join(t.TempDir(), "none")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("ReadKeyFile of a missing file = %v, want fs.ErrNotExist", err)
	}
}

func TestCheckKeyFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "keys")
	if err := WriteKeyFile(path, mustGenerate(t), KeyBinary); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(path, 0o640); err != nil {
		t.Fatal(err)
	}
	err := CheckKeyFile(path)
	if !errors.Is(err, ErrPermissions) || !strings.Contains(err.Error(), "chmod 600 "+path) {
		t.Errorf("CheckKeyFile of a group-readable file = %v, want ErrPermissions with the chmod command", err)
	}
}

// TestReplaceKeyFile checks that only transient keys can replace a file, since any other key file
// may be the only copy.
func TestReplaceKeyFile(t *testing.T) {
	plain := mustGenerate(t)
	path := filepath.Join(t.TempDir(), "keys")
	first, second := offlineKeys(t, plain), offlineKeys(t, plain)
	if err := WriteKeyFile(path, first, KeyBase64); err != nil {
		t.Fatal(err)
	}
	if err := ReplaceKeyFile(path, second, KeyBinary); err != nil {
		t.Fatal(err)
	}
	if err := ReplaceKeyFile(path, plain, KeyBinary); !errors.Is(err, ErrInvalid) {
		t.Errorf("ReplaceKeyFile with the master key = %v, want ErrInvalid", err)
	}
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	got, format, err := ReadKeys(f)
	if err != nil || format != KeyBinary || !bytes.Equal(got.Bytes(), second.Bytes()) {
		t.Errorf("ReadKeys: format %v, error %v; want the second keys in KeyBinary", format, err)
	}
	if err := CheckKeyFile(path); err != nil {
		t.Error(err)
	}
}

// TestKeysOfI2PD parses the output of i2pd's DEST GENERATE and encodes it again.
func TestKeysOfI2PD(t *testing.T) {
	for _, row := range readVectors(t, "dest-generate.tsv") {
		kind, b32, public, private := sigType(t, row[0]), row[2], row[3], row[4]
		t.Run(row[0]+"/"+row[1], func(t *testing.T) {
			k, err := ParseKeysBase64(private)
			if !kind.Known() { // GOST
				if !errors.Is(err, ErrUnsupported) {
					t.Fatalf("error %v, want ErrUnsupported", err)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			if k.Destination.Base32() != b32 || k.Destination.Base64() != public || k.SigType() != kind {
				t.Errorf("parsed %v of type %v, want %s", k, k.SigType(), b32)
			}
			if k.Base64() != private {
				t.Error("Base64 differs from the parsed text")
			}
		})
	}
}

// TestOfflineKeysOfI2PD is like TestKeysOfI2PD for offline keys. It also verifies a signature of
// the transient key.
func TestOfflineKeysOfI2PD(t *testing.T) {
	for _, row := range readVectors(t, "offline.tsv") {
		b32, private, message, signature := row[2], row[3], fromHex(t, row[4]), fromHex(t, row[5])
		t.Run(row[0]+" delegates to "+row[1], func(t *testing.T) {
			k, err := ParseKeysBase64(private)
			if err != nil {
				t.Fatal(err)
			}
			if k.Destination.Base32() != b32 || k.Destination.SigType() != sigType(t, row[0]) || k.SigType() != sigType(t, row[1]) {
				t.Errorf("parsed %v, want %s with the vector's signature types", k, b32)
			}
			if want := time.Unix(0x7fffffff, 0); !k.Offline.Expires.Equal(want) {
				t.Errorf("expires %v, want %v", k.Offline.Expires, want)
			}
			if err := k.Offline.Key.Verify(message, signature); err != nil {
				t.Error(err)
			}
			if k.Base64() != private {
				t.Error("Base64 differs from the parsed text")
			}
		})
	}
}

func TestParseKeysRefuses(t *testing.T) {
	k := mustGenerate(t)
	valid := k.Bytes()
	seed := len(valid) - len(k.Signing)
	offline := offlineKeys(t, k).Bytes()
	broken := func(b []byte, at int) []byte {
		b = bytes.Clone(b)
		b[at] ^= 1
		return b
	}
	for name, c := range map[string]struct {
		in       []byte
		want     error
		wantText string
	}{
		"empty":               {nil, ErrTruncated, "destination"},
		"public part only":    {k.Destination.Bytes(), ErrInvalid, "the public part"},
		"truncated":           {valid[:len(valid)-1], ErrTruncated, "287 bytes after the Destination, want 288"},
		"too long":            {append(bytes.Clone(valid), 0), ErrInvalid, "1 trailing bytes"},
		"other private key":   {broken(valid, len(valid)-1), ErrInvalid, "does not match"},
		"other public key":    {broken(valid, keysSize-1), ErrInvalid, "does not match"},
		"no key at all":       {append(bytes.Clone(valid[:seed]), make([]byte, 32)...), ErrTruncated, "all zeros"},
		"offline, truncated":  {offline[:len(offline)-1], ErrTruncated, "offline signature"},
		"offline, unsigned":   {broken(offline, len(valid)+40), ErrSignature, "offline signature"},
		"offline, other key":  {broken(offline, len(offline)-1), ErrInvalid, "does not match"},
		"other encryption":    {broken(valid, keysSize+5), ErrUnsupported, "encryption type 256"},
		"offline, wrong type": {broken(offline, len(valid)+4), ErrUnsupported, "signature type 263"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := ParseKeys(c.in)
			if !errors.Is(err, c.want) || !strings.Contains(err.Error(), c.wantText) {
				t.Errorf("error %v, want %v that contains %q", err, c.want, c.wantText)
			}
		})
	}
}

// offlineKeys returns keys with a transient key that is signed by k.
func offlineKeys(t testing.TB, k *Keys) *Keys {
	t.Helper()
	transient := mustGenerate(t)
	offline, err := SignOffline(k, transient.Destination.SigningKey(), time.Unix(2e9, 0))
	if err != nil {
		t.Fatal(err)
	}
	return &Keys{Destination: k.Destination, Encryption: k.Encryption, Signing: transient.Signing, Offline: offline}
}

func TestKeysRoundTrip(t *testing.T) {
	plain := mustGenerate(t)
	offline := offlineKeys(t, plain)
	rapid.Check(t, func(rt *rapid.T) {
		k := *rapid.SampledFrom([]*Keys{plain, offline}).Draw(rt, "keys")
		k.Encryption = rapid.SliceOfN(rapid.Byte(), 256, 256).Draw(rt, "encryption")
		again, err := ParseKeys(k.Bytes())
		if err != nil {
			rt.Fatal(err)
		}
		if !bytes.Equal(again.Bytes(), k.Bytes()) || again.SigType() != k.SigType() {
			rt.Fatal("keys differ after Bytes and ParseKeys")
		}
	})
}
