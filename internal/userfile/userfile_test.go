package userfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"
)

// encodeUTF16 encodes text as UTF-16 with a byte-order mark, as Windows editors do.
func encodeUTF16(text string, order binary.AppendByteOrder) []byte {
	b := []byte{}
	for _, unit := range utf16.Encode([]rune("\ufeff" + text)) {
		b = order.AppendUint16(b, unit)
	}
	return b
}

func TestText(t *testing.T) {
	const want = "Grüße, 👋\r\n"
	for name, content := range map[string][]byte{
		"UTF-8": []byte(want), "with a BOM": []byte("\ufeff" + want), "UTF-16": encodeUTF16(want, binary.LittleEndian), "big endian": encodeUTF16(want, binary.BigEndian),
	} {
		got := Text(content)
		if string(got) != want {
			t.Errorf("%s: Text = %q, want %q", name, got, want)
		}
		if line, err := CheckText(got); err != nil {
			t.Errorf("%s: CheckText = line %d, %v; want no error", name, line, err)
		}
	}
	if got := Text([]byte("\ufeffa\rb\r")); string(got) != "a\nb\n" {
		t.Errorf("Text with CR line endings = %q, want them converted to LF", got)
	}
	for name, content := range map[string][]byte{"windows-1252": []byte("a\nGr\xfc\xdfe\n"), "no BOM": encodeUTF16("a\nb", binary.LittleEndian)[2:]} {
		if line, err := CheckText(Text(content)); !errors.Is(err, ErrText) || line == 0 {
			t.Errorf("%s: CheckText = line %d, %v; want ErrText with a line", name, line, err)
		}
	}
}

func TestReadSecret(t *testing.T) {
	path := filepath.Join(t.TempDir(), "my secret")
	for content, want := range map[string]string{"s3cret": "s3cret", "s3cret\n": "s3cret", "\ufeff\r\ns3cret\r\n": "s3cret", string(encodeUTF16("s3cret\r\n", binary.LittleEndian)): "s3cret", " a b ": " a b "} {
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := ReadSecret(path, "password"); got != want || err != nil {
			t.Errorf("ReadSecret of %q = %q, %v; want %q", content, got, err, want)
		}
	}
	for content, want := range map[string]string{"\r\n": "is empty", "joe\ns3cret\n": "several lines", "s\x003\x00": "UTF-16", strings.Repeat("x", 5000): "too large: the password may have at most"} {
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := ReadSecret(path, "password"); err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), path) {
			t.Errorf("ReadSecret of %.10q: error = %v, want the path and %q", content, err, want)
		}
	}
	if err := os.Chmod(path, 0o640); err != nil {
		t.Fatal(err)
	}
	if _, err := ReadSecret(path, "password"); !errors.Is(err, ErrPermissions) || !strings.Contains(err.Error(), "chmod 600 '"+path+"'") {
		t.Errorf("ReadSecret of a group-readable file: error = %v, want ErrPermissions with a chmod hint", err)
	}
}

// TestQuote checks that a shell parses a quoted word back into the original.
func TestQuote(t *testing.T) {
	for _, word := range []string{"/var/lib/onelease/b1", "my site", "~/site-1", "it's", "", "a*b", "$HOME", "-x", "a\nb", "`id`", "ä"} {
		out, err := exec.CommandContext(t.Context(), "sh", "-c", "printf %s "+Quote(word)).Output()
		if string(out) != word || err != nil {
			t.Errorf("Quote(%q) = %s, which the shell parses as %q, %v", word, Quote(word), out, err)
		}
	}
	if plain := "/var/lib/onelease/b1"; Quote(plain) != plain {
		t.Errorf("Quote(%s) added unnecessary quotes", plain)
	}
}

func TestExpand(t *testing.T) {
	home, dir := t.TempDir(), t.TempDir()
	t.Setenv("HOME", home)
	for path, want := range map[string]string{
		"site-1": "site-1", "/srv/site": "/srv/site", "a/~/b": "a/~/b", "~notes": "~notes", "": "",
		"~/site-1": filepath.Join(home, "site-1"), "~": home,
	} {
		if got, moved, err := Expand(path, dir); got != want || moved != "" || err != nil {
			t.Errorf("Expand(%q) = %q, %q, %v; want %q", path, got, moved, err, want)
		}
	}
	if got, _, err := Expand("~joe/site-1", dir); err == nil {
		t.Errorf("Expand of another user's home directory = %q, want an error", got)
	}

	// A directory created by an earlier version is used until the command in the warning moves it.
	old := filepath.Join(dir, "~", "sites", "my site")
	if err := os.MkdirAll(old, 0o700); err != nil {
		t.Fatal(err)
	}
	got, moved, err := Expand("~/sites/my site", dir)
	_, command, ok := strings.Cut(moved, "run: ")
	if got != old || !ok || err != nil {
		t.Fatalf("Expand = %q, %q, %v; want %q and a warning with a command", got, moved, err, old)
	}
	if out, err := exec.CommandContext(t.Context(), "sh", "-c", command).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", command, err, out)
	}
	if got, moved, err := Expand("~/sites/my site", dir); got != filepath.Join(home, "sites", "my site") || moved != "" || err != nil {
		t.Errorf("Expand after %s = %q, %q, %v; want the path in the home directory and no warning", command, got, moved, err)
	}
}

func TestReadBounds(t *testing.T) {
	path := filepath.Join(t.TempDir(), "f")
	if err := os.WriteFile(path, bytes.Repeat([]byte("x"), 11), 0o600); err != nil {
		t.Fatal(err)
	}
	if b, err := Read(path, 11, "token"); len(b) != 11 || err != nil {
		t.Errorf("Read = %d bytes, %v; want 11", len(b), err)
	}
	if _, err := Read(path, 10, "token"); err == nil || !strings.Contains(err.Error(), "too large: the token may have at most 10 bytes") {
		t.Errorf("Read beyond the limit: error = %v, want a size error", err)
	}
}
