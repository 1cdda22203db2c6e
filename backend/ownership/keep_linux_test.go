package ownership

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/internal/ramfile"
	"github.com/onelease/onelease/test/testkit"
)

func TestDeletedCopiesLeaveTheKeptFile(t *testing.T) {
	for name, then := range map[string]func(*Client){
		"quiet":   func(*Client) { time.Sleep(10 * time.Minute) },
		"stopped": (*Client).closeKept,
	} {
		synctest.Test(t, func(t *testing.T) {
			dir, memory := t.TempDir(), filepath.Join(t.TempDir(), "memory")
			defer ramfile.Mount(dir, memory)()
			c := New(Config{Name: "a", Dir: dir})
			c.openKept()
			put := func(key uint64, value []byte) {
				c.update(func() {
					c.applyLocked(&clusterpb.Sessions{Number: 1, Values: []*clusterpb.SessionValue{{Key: key, Value: value}}}, 0)
				})
			}
			deleted := bytes.Repeat([]byte{1}, 1000)
			put(4, deleted)
			put(8, []byte("current"))
			put(4, nil)

			then(c)
			synctest.Wait()
			if size := testkit.Must(testkit.Must(os.ReadDir(memory))[0].Info()).Size(); size >= int64(len(deleted)) {
				t.Errorf("%s: the file has %d bytes, want fewer than the deleted value", name, size)
			}
			c.closeKept()
			next := New(Config{Name: "a", Dir: dir})
			next.openKept()
			defer next.closeKept()
			if next.copies.number != 1 || len(next.copies.values) != 1 {
				t.Errorf("%s: the next process has %+v, want the current value of owner 1", name, next.copies)
			}
		})
	}
}
