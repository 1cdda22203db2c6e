package command

import (
	"crypto/sha256"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/onelease/onelease/internal/statemark"
	"github.com/onelease/onelease/test/testkit"
)

func TestCheckArgs(t *testing.T) {
	for _, test := range []struct {
		args []string
		want string
	}{
		{[]string{"gunicorn", "--bind", "unix:${SOCKET}", "${FILES}/app"}, ""},
		{[]string{"sh", "-c", `exec app "$SOCKET" $${HOME} $1`}, ""},
		{[]string{"/opt/my server/run", "pa$$word"}, ""},
		{[]string{}, "no program"},
		{[]string{" "}, "no program"},
		{[]string{"gitea web"}, "each argument"},
		{[]string{"${FILES}/start"}, `"./NAME"`},
		{[]string{"app", "${SOCKT}"}, "string 2: unknown variable ${SOCKT}"},
		{[]string{"app", "${socket}"}, "unknown variable:"},
		{[]string{"app", "${SOCKET"}, "unknown variable:"},
		{[]string{"app", "${ SOCKET }"}, "unknown variable:"},
		{[]string{"app", "unix:$SOCKET"}, "write ${SOCKET}"},
		{[]string{"app", "$(FILES)/app"}, "write ${FILES}"},
		{[]string{"app", "a\x00b"}, "zero byte"},
	} {
		err := CheckArgs(test.args, true)
		if (err == nil) != (test.want == "") || !strings.Contains(fmt.Sprint(err), test.want) {
			t.Errorf("CheckArgs(%q) = %v, want %q", test.args, err, test.want)
		}
	}

	if err := CheckText("${FILES}", false); err == nil {
		t.Error("${FILES} is accepted without files")
	}
}

// FuzzExpand checks that any text can be escaped, and that no value is expanded again.
func FuzzExpand(f *testing.F) {
	for _, seed := range []string{"", "${SOCKET}", "$${", "$$${A}", "${", "$(rm x); `y`"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		v := Variables{Socket: text}
		if got := v.Expand(strings.ReplaceAll(text, "${", escape)); got != text {
			t.Errorf("escaped %q is expanded to %q", text, got)
		}
		if got := v.Expand("${SOCKET}"); got != text {
			t.Errorf("value %q is expanded to %q", text, got)
		}
	})
}

func TestNamedPaths(t *testing.T) {
	args := []string{"/usr/bin/app", "--dir", "/srv/a", "--db=/srv/b", "${STATE_DIRECTORY}/c", "sqlite:///${STATE_DIRECTORY}/d"}
	if got, want := NamedPaths(args, "/srv/e"), []string{"/srv/a", "/srv/b", "/srv/e"}; !slices.Equal(got, want) {
		t.Errorf("NamedPaths = %q, want %q", got, want)
	}
}

func newSource(t *testing.T, files map[string]string) *Source {
	s := &Source{Args: []string{"app"}, Files: t.TempDir()}
	s.SecretKind = func(_ io.ReaderAt, info fs.FileInfo) string {
		if info.Name() == "site.dat" {
			return "key file"
		}
		return ""
	}
	for name, content := range files {
		path := filepath.Join(s.Files, name)
		testkit.Check(t, os.MkdirAll(filepath.Dir(path), 0o700))
		testkit.WriteFile(t, path, content, 0o700)
	}
	return s
}

func TestInstall(t *testing.T) {
	s := newSource(t, map[string]string{".env": "a", "lib/b": "b", ".git/HEAD": "c", "site.dat": "d", "node/" + statemark.Name: "e"})
	testkit.Check(t, os.Symlink("lib/b", filepath.Join(s.Files, "link")))
	testkit.Check(t, os.Symlink("..", filepath.Join(s.Files, "lib/loop")))
	v := testkit.Must(s.Version())
	parent := t.TempDir()
	testkit.Check(t, v.Install(parent))

	var got []string
	fs.WalkDir(os.DirFS(v.Dir(parent)), filesName, func(name string, entry fs.DirEntry, _ error) error {
		if !entry.IsDir() {
			got = append(got, fmt.Sprint(name, " ", testkit.Must(entry.Info()).Mode()))
		}
		return nil
	})
	if want := []string{"files/.env -r--------", "files/lib/b -r--------", "files/link -r--------"}; !slices.Equal(got, want) {
		t.Errorf("installed files = %q, want %q", got, want)
	}

	if stored := testkit.Must(ReadVersion(v.ManifestPath(parent))); stored.Sum() != v.Sum() {
		t.Errorf("stored version = %+v, want %+v", stored, v)
	}
	if other := testkit.Must(ReadVersion(filepath.Join(s.Files, ".env"))); other != nil {
		t.Errorf("version of an ordinary file = %+v, want none", other)
	}
}

func TestChangedFilesAreNotInstalled(t *testing.T) {
	s := newSource(t, map[string]string{"a": "one"})
	v := testkit.Must(s.Version())
	testkit.WriteFile(t, filepath.Join(s.Files, "a"), "two", 0o600)

	parent := t.TempDir()
	if err := v.Install(parent); err == nil || len(testkit.Must(os.ReadDir(parent))) > 0 {
		t.Errorf("Install = %v, want an error and no directory", err)
	}
}

func TestLinkOutOfFilesIsRefused(t *testing.T) {
	s := newSource(t, nil)
	testkit.Check(t, os.Symlink(testkit.TempFile(t, "outside", "", 0o600), filepath.Join(s.Files, "link")))
	if _, err := s.Version(); !strings.Contains(fmt.Sprint(err), "replace it with a copy") {
		t.Errorf("error = %v, want a refusal of the link", err)
	}
}

// TestStoredManifest has the bytes of release 0.14, whose checksum names the directory of a stored version.
func TestStoredManifest(t *testing.T) {
	const stored = "onelease-command 1\n" + `{"args":["./app","\u003c${SOCKET}"],"program":"aa","files":"bb"}`
	v := testkit.Must(ReadVersion(testkit.TempFile(t, "command", stored, 0o500)))
	if want := fmt.Sprintf("%x", sha256.Sum256([]byte(stored))); v.Sum() != want || v.Args[1] != "<${SOCKET}" {
		t.Errorf("version = %+v with the checksum %s, want %s", v, v.Sum(), want)
	}
}
