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

// saved is a text as Windows' editors write it.
func saved(text string, order binary.AppendByteOrder) []byte {
	b := []byte{}
	for _, unit := range utf16.Encode([]rune("\ufeff" + text)) {
		b = order.AppendUint16(b, unit)
	}
	return b
}

func TestText(t *testing.T) {
	const want = "Grüße, 👋\r\n"
	for name, content := range map[string][]byte{
		"UTF-8": []byte(want), "with a mark": []byte("\ufeff" + want), "UTF-16": saved(want, binary.LittleEndian), "big endian": saved(want, binary.BigEndian),
	} {
		got := Text(content)
		if string(got) != want {
			t.Errorf("%s: %q", name, got)
		}
		if line, err := CheckText(got); err != nil {
			t.Errorf("%s: line %d: %v", name, line, err)
		}
	}
	if got := Text([]byte("\ufeffa\rb\r")); string(got) != "a\nb\n" {
		t.Errorf("lines of an old Mac program: %q", got)
	}
	for name, content := range map[string][]byte{"windows-1252": []byte("a\nGr\xfc\xdfe\n"), "no mark": saved("a\nb", binary.LittleEndian)[2:]} {
		if line, err := CheckText(Text(content)); !errors.Is(err, ErrText) || line == 0 {
			t.Errorf("%s: line %d, %v", name, line, err)
		}
	}
}

func TestReadSecret(t *testing.T) {
	path := filepath.Join(t.TempDir(), "my secret")
	for content, want := range map[string]string{"s3cret": "s3cret", "s3cret\n": "s3cret", "\ufeff\r\ns3cret\r\n": "s3cret", string(saved("s3cret\r\n", binary.LittleEndian)): "s3cret", " a b ": " a b "} {
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := ReadSecret(path, "password"); got != want || err != nil {
			t.Errorf("%q: %q, %v", content, got, err)
		}
	}
	for content, want := range map[string]string{"\r\n": "is empty", "joe\ns3cret\n": "several lines", "s\x003\x00": "UTF-16", strings.Repeat("x", 5000): "this is not the password"} {
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := ReadSecret(path, "password"); err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), path) {
			t.Errorf("%.10q: %v, want %q", content, err, want)
		}
	}
	if err := os.Chmod(path, 0o640); err != nil {
		t.Fatal(err)
	}
	if _, err := ReadSecret(path, "password"); !errors.Is(err, ErrPermissions) || !strings.Contains(err.Error(), "chmod 600 '"+path+"'") {
		t.Errorf("read by the group: %v", err)
	}
}

// A quoted name can be pasted: a shell makes the same word of it.
func TestQuote(t *testing.T) {
	for _, word := range []string{"/var/lib/onelease/b1", "my site", "~/site-1", "it's", "", "a*b", "$HOME", "-x", "a\nb", "`id`", "ä"} {
		out, err := exec.CommandContext(t.Context(), "sh", "-c", "printf %s "+Quote(word)).Output()
		if string(out) != word || err != nil {
			t.Errorf("%q is pasted as %s, which is %q, %v", word, Quote(word), out, err)
		}
	}
	if plain := "/var/lib/onelease/b1"; Quote(plain) != plain {
		t.Errorf("%s has quotes", plain)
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
			t.Errorf("%q: %q, %q, %v; want %q", path, got, moved, err, want)
		}
	}
	if got, _, err := Expand("~joe/site-1", dir); err == nil {
		t.Errorf("another's home directory: %q", got)
	}

	// The directory of an earlier version is found, until it is moved as the warning says.
	old := filepath.Join(dir, "~", "sites", "my site")
	if err := os.MkdirAll(old, 0o700); err != nil {
		t.Fatal(err)
	}
	got, moved, err := Expand("~/sites/my site", dir)
	_, command, ok := strings.Cut(moved, "run: ")
	if got != old || !ok || err != nil {
		t.Fatalf("%q, %q, %v; want %q", got, moved, err, old)
	}
	if out, err := exec.CommandContext(t.Context(), "sh", "-c", command).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", command, err, out)
	}
	if got, moved, err := Expand("~/sites/my site", dir); got != filepath.Join(home, "sites", "my site") || moved != "" || err != nil {
		t.Errorf("after %s: %q, %q, %v", command, got, moved, err)
	}
}

func TestReadBounds(t *testing.T) {
	path := filepath.Join(t.TempDir(), "f")
	if err := os.WriteFile(path, bytes.Repeat([]byte("x"), 11), 0o600); err != nil {
		t.Fatal(err)
	}
	if b, err := Read(path, 11, "token"); len(b) != 11 || err != nil {
		t.Errorf("%d bytes, %v", len(b), err)
	}
	if _, err := Read(path, 10, "token"); err == nil || !strings.Contains(err.Error(), "no token") {
		t.Error(err)
	}
}
