package ledger

import (
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
)

func TestRestoreLiftsNoBlock(t *testing.T) {
	site := i2p.Hash{1}
	withBlocks := func(group byte, n int) *State {
		blocks := map[i2p.Hash]time.Time{}
		for i := range n {
			blocks[i2p.Hash{group, byte(i), byte(i >> 8)}] = time.Time{}
		}
		s := New()
		s.Version = BlocksVersion
		s.Destinations[site] = Destination{Blocks: blocks}
		return s
	}

	for inBackup, want := range map[int]int{0: 1, 2: 3, MaxBlocks: 1} {
		backup := withBlocks(1, inBackup)
		got := backup.Restored(withBlocks(2, 1), time.Now()).Destination(site).Blocks
		if _, kept := got[i2p.Hash{2}]; !kept || len(got) != want {
			t.Errorf("backup with %d blocks: restored %d, the current one among them: %t; want %d and true", inBackup, len(got), kept, want)
		}
		if n := len(backup.Destination(site).Blocks); n != inBackup {
			t.Errorf("the backup has %d blocks after its restore, want %d", n, inBackup)
		}
	}
}
