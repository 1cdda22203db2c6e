package ratchet

import (
	"bytes"
	"encoding/binary"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p/noise"
	"github.com/onelease/onelease/test/testkit"
)

// isOnDisk reports whether any record of a store's files, current or not, contains the bytes.
func isOnDisk(dir string, secret []byte) bool {
	for _, path := range testkit.Must(filepath.Glob(filepath.Join(dir, filePrefix+"*"))) {
		content := testkit.Must(os.ReadFile(path))
		if len(content) < headerSize {
			continue
		}
		aead, rest := fileCipher([32]byte{1}, content[len(fileMagic):][:saltSize]), content[headerSize:]
		for count := uint64(0); len(rest) > 0; count++ {
			size, nonce := binary.BigEndian.Uint32(rest), noise.Nonce(count)
			if bytes.Contains(testkit.Must(aead.Open(nil, nonce[:], rest[4:][:size], nil)), secret) {
				return true
			}
			rest = rest[4+size:]
		}
	}
	return false
}

func TestObsoleteValuesLeaveTheDisk(t *testing.T) {
	for name, then := range map[string]func(*testing.T, *FileStore){
		"quiet": func(*testing.T, *FileStore) { time.Sleep(10 * time.Minute) },
		"busy": func(t *testing.T, store *FileStore) {
			for range 10 {
				put(t, store, 4, "busy", true)
				time.Sleep(time.Minute)
			}
		},
		"closed":     func(t *testing.T, store *FileStore) { testkit.Check(t, store.Close()) },
		"taken over": func(t *testing.T, store *FileStore) { take(t, store.dir) },
		"the first attempt fails": func(t *testing.T, store *FileStore) {
			obstacle := markerPrefix(filePath(store.dir, store.file.number+1)) + "0"
			testkit.Check(t, os.MkdirAll(obstacle+"/entry", 0o700))
			time.Sleep(scrubDelay + time.Second)
			testkit.Check(t, os.RemoveAll(obstacle))
			if !isOnDisk(store.dir, []byte("deleted")) {
				t.Fatal("the obstacle has not prevented the compaction")
			}
			time.Sleep(scrubRetryDelay)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := t.TempDir()
				store, _ := take(t, dir)
				put(t, store, 1, "replaced", true)
				put(t, store, 1, "current", false)
				put(t, store, 2, "deleted", false)
				testkit.Check(t, store.Delete(2))

				then(t, store)
				synctest.Wait()
				for value, want := range map[string]bool{"replaced": false, "deleted": false, "current": true} {
					if got := isOnDisk(dir, []byte(value)); got != want {
						t.Errorf("value %q is on the disk: %t, want %t", value, got, want)
					}
				}
				if _, found := take(t, dir); found[1] != "current" {
					t.Errorf("the next holder finds %v, want the current value", found)
				}
			})
		})
	}
}

// TestLastVisitorLeavesTheDisk checks the time that the manual states, and that a store then stays untouched.
func TestLastVisitorLeavesTheDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		store := openStore(t, dir)
		visitor, site := newSide(t, Config{}), newSide(t, Config{Store: store})
		visitor.dial(t, site)
		converse(t, visitor, site, 3, map[uint64]bool{})
		time.Sleep(9 * time.Minute) // so that the session expires just after a compaction
		converse(t, visitor, site, 1, map[uint64]bool{})
		time.Sleep(time.Minute + time.Second)
		converse(t, visitor, site, 3, map[uint64]bool{})
		destination := visitor.keys.Destination.Bytes()
		if !isOnDisk(dir, destination) {
			t.Fatal("the store lacks the Destination of a current visitor")
		}

		time.Sleep(21 * time.Minute)
		synctest.Wait()
		if isOnDisk(dir, destination) || isOnDisk(dir, site.session.remote[:]) {
			t.Error("the visitor is on the disk 21 minutes after its last message")
		}
		files := testkit.Must(store.files())
		time.Sleep(24 * time.Hour)
		if later := testkit.Must(store.files()); later[0] != files[0] {
			t.Errorf("an idle store was rewritten %d times, want never", later[0]-files[0])
		}
	})
}
