package plugindata

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

func TestExpectData(t *testing.T) {
	d := Open(filepath.Join(t.TempDir(), "services/notes"))
	testkit.Check(t, d.ExpectData())
	testkit.Check(t, os.MkdirAll(d.path("data/lost+found"), 0o700))
	if err := d.CheckData(); !errors.Is(err, ErrVanished) {
		t.Errorf("CheckData on a new volume = %v, want ErrVanished", err)
	}
	testkit.Check(t, os.RemoveAll(d.Data()))
	if !d.Inventory(Scope{}).HasData() {
		t.Error("HasData = false while the data has vanished")
	}

	d.write(t, "data/db", "")
	testkit.Check(t, d.CheckData())
}

func TestRemedyNamesAMissingDirectory(t *testing.T) {
	d, dir := Open(t.TempDir()), filepath.Join(t.TempDir(), "gone")
	named := []string{dir + "/db"}
	testkit.Check(t, d.ExpectNamedData(named))
	if err := d.Inventory(Scope{Named: named}).Check(); err == nil || !strings.Contains(err.Error(), "create "+dir) {
		t.Errorf("CheckNamedData = %v, want the advice to create %s", err, dir)
	}
}

func TestUnmountUnderARunningService(t *testing.T) {
	d := Open(t.TempDir())
	d.write(t, "data/db", "")
	w := d.Watch()
	testkit.Check(t, w.Update(Scope{}))

	mount(t, d.Data(), 1) // an empty directory of another file system takes the place of the data
	testkit.Check(t, w.Update(Scope{}))
	if err := d.CheckData(); !errors.Is(err, ErrVanished) {
		t.Errorf("CheckData after an unmount = %v, want ErrVanished", err)
	}
}
