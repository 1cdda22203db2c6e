package i2pd

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/switches"
)

func TestFindVersion(t *testing.T) {
	cache := t.TempDir()
	t.Setenv("XDG_CACHE_HOME", cache)
	if _, err := findVersion(Newest); !errors.Is(err, ErrNoBinary) || !strings.Contains(err.Error(), "versions.sh") {
		t.Errorf("findVersion with an empty cache = %v, want ErrNoBinary mentioning versions.sh", err)
	}
	for _, v := range []string{"2.9.0", "2.45.1", "2.56.0", "2.56.1"} {
		dir := filepath.Join(cache, "onelease", "routers", "i2pd-"+v)
		if err := os.MkdirAll(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, "i2pd"), nil, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	for want, version := range map[string]string{
		Oldest: "2.9.0", Newest: "2.56.1", "2.56": "2.56.1", "2.56.0": "2.56.0", "2.45.1": "2.45.1", "2.5": "", "3": "",
	} {
		found, err := findVersion(want)
		if found.version != version || (version == "") != (err != nil) {
			t.Errorf("findVersion(%s) = %q, %v; want %q", want, found.version, err, version)
		}
		t.Setenv(switches.Env, "i2pd="+want)
		if path, _ := findBinary(); path != found.path {
			t.Errorf("findBinary with i2pd=%s = %q, want %q", want, path, found.path)
		}
	}
}
