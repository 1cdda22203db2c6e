package replica

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

// TestDiskFillsDespiteTheReserve has a disk that really fails, as when another program fills it suddenly.
func TestDiskFillsDespiteTheReserve(t *testing.T) {
	small := t.TempDir()
	if err := syscall.Mount("none", small, "tmpfs", 0, "size=16m"); err != nil {
		t.Skip("needs root:", err)
	}
	defer syscall.Unmount(small, syscall.MNT_DETACH)
	filler := filepath.Join(small, "filler")

	inGroup(t, 2, func(t *testing.T, g *group, a, b, c *machine) {
		c.dir = filepath.Join(small, "member")
		for _, room := range []int64{0, 3500 << 10} { // the log fails first, and with more room the tree
			c.join()
			g.until("c has its copy", func() bool {
				testkit.Must(a.member.SetMembers(t.Context(), []string{"a", "b", "c"}))
				return c.member.Status().Committed == a.member.Status().Committed && len(a.voters()) == fullSize
			})

			if err := os.WriteFile(filler, make([]byte, 16<<20), 0o600); !errors.Is(err, syscall.ENOSPC) {
				t.Fatalf("error of the filler = %v, want ENOSPC", err)
			}
			testkit.Check(t, os.Truncate(filler, testkit.Must(os.Stat(filler)).Size()-room))
			a.confirm("f", randomText(2<<20))
			c.wantFailure(syscall.ENOSPC)

			c.kill()
			testkit.Check(t, os.Remove(filler))
			c.start()
			c.wantCopyOf(a)
			c.kill()
			a.confirm("f", "")
		}
	})
}
