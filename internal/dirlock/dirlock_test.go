package dirlock

import "testing"

func TestIsFree(t *testing.T) {
	dir := t.TempDir()
	for range 2 {
		if !IsFree(dir) {
			t.Error("IsFree = false without a lock")
		}
		lock, err := Lock(dir)
		if err != nil {
			t.Fatal(err)
		}
		if IsFree(dir) {
			t.Error("IsFree = true while the lock is held")
		}
		lock.Close()
	}
}
