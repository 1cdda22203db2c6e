package assembly

import (
	"bytes"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/internal/ramfile"
	"github.com/onelease/onelease/test/testkit"
)

// keptOpener returns a function that starts the next holder of one Destination's sessions.
func keptOpener(t *testing.T) func() (*keptSessions, [][]byte) {
	dir := t.TempDir()
	t.Cleanup(ramfile.Mount(dir, filepath.Join(t.TempDir(), "memory")))
	return func() (*keptSessions, [][]byte) {
		file, previous, err := ramfile.Open(dir, keptFormat)
		testkit.Check(t, err)
		return resumeKept(file, previous.Records, 7), previous.Records
	}
}

// TestKeptOwnersNeverRepeat checks that each holder has a new number, even after one that crashed before it
// stored a session. Holders with one number would use the same nonces.
func TestKeptOwnersNeverRepeat(t *testing.T) {
	open := keptOpener(t)
	for want := uint64(1); want <= 3; want++ {
		k, _ := open()
		if k.owner != want {
			t.Errorf("number of the holder = %d, want %d", k.owner, want)
		}
		k.file.Close() // as in a crash
	}
}

func TestDeletedSessionsLeaveTheKeptFile(t *testing.T) {
	for name, then := range map[string]func(*keptSessions){
		"stopped": func(k *keptSessions) { k.Close() },
		"quiet": func(k *keptSessions) {
			time.Sleep(10 * time.Minute)
			synctest.Wait()
			k.file.Close() // as in a crash
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			open := keptOpener(t)
			k, _ := open()
			testkit.Check(t, k.Put(4, []byte("deleted")))
			testkit.Check(t, k.Put(8, []byte("current")))
			testkit.Check(t, k.Delete(4))
			then(k)

			next, records := open()
			defer next.Close()
			if all := bytes.Join(records, nil); bytes.Contains(all, []byte("deleted")) || !bytes.Contains(all, []byte("current")) {
				t.Errorf("%s: the file has %q, want only the current value", name, all)
			}
		})
	}
}
