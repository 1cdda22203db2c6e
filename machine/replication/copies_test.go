package replication

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/raftstate/replica"
	"github.com/onelease/onelease/test/testkit"
)

func TestRemainsOfACrashAreRemoved(t *testing.T) {
	for _, suffix := range []string{damagedSuffix, replica.PartialSuffix} {
		site := t.TempDir()
		folder := filepath.Join(site, "services", "notes", copiesName)
		testkit.Check(t, os.MkdirAll(filepath.Join(folder, copyDir{number: 1, id: 7}.name()+suffix), 0o700))

		remains := findRemains(site)
		if copies := findCopies(site); len(copies) != 0 || len(remains) != 1 {
			t.Fatalf("%s: copies = %v, remains = %v, want only remains", suffix, copies, remains)
		}
		testkit.Check(t, remains[0].remove())
		if userfile.Exists(folder) {
			t.Errorf("%s: %s still exists", suffix, folder)
		}
	}
}

func TestOperatorsCopyIsNoRemain(t *testing.T) {
	site := t.TempDir()
	dir := filepath.Join(site, "services", "notes", copiesName, copyDir{number: 1, id: 7}.name()+".bak")
	testkit.Check(t, os.MkdirAll(dir, 0o700))
	if remains := findRemains(site); len(remains) != 0 {
		t.Errorf("remains = %v, want none", remains)
	}
}
