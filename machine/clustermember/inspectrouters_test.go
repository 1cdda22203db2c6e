package clustermember

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

func TestInspectFindsDamagedRouterKeys(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "router-a", "router.keys")
	testkit.Check(t, os.Mkdir(filepath.Dir(path), 0o700))
	testkit.Check(t, os.WriteFile(path, nil, 0o600))
	if err := Inspect(dir); err == nil || !strings.Contains(err.Error(), path+" is damaged") {
		t.Errorf("Inspect = %v, want it to name %s", err, path)
	}

	testkit.Check(t, os.Remove(path))
	testkit.Check(t, Inspect(dir))
}
