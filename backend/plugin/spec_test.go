package plugin

import (
	"os"
	"runtime"
	"testing"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

func TestReplacedProgramIsPreservedOnDisk(t *testing.T) {
	switches.SkipUnlessSlow(t) // copies a large file
	const size = 64 << 20
	path := testkit.TempFile(t, "program", "running", 0o755)
	testkit.Check(t, os.Truncate(path, size))
	running := testkit.Must(Config{Name: "site", Path: path}.resolve())
	defer running.release()
	testkit.Check(t, os.Rename(testkit.WriteFile(t, path+".new", "next", 0o755), path))

	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	testkit.Check(t, running.preserve(t.TempDir()))
	runtime.ReadMemStats(&after)

	testkit.Check(t, running.check())
	if allocated := after.TotalAlloc - before.TotalAlloc; allocated > size/4 {
		t.Errorf("the copy of %d MiB allocated %d MiB, want at most a quarter", size>>20, allocated>>20)
	}
}
