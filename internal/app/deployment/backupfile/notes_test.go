package backupfile

import (
	"strings"
	"testing"

	"github.com/onelease/onelease/internal/app/process/clustermember"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/raftstate/statepb"
)

func TestNotesSayWhetherASiteWaits(t *testing.T) {
	f := &File{Backup: new(raftstate.Backup)}
	f.Backup.Origin = &statepb.BackupOrigin{FirstSite: "app"}
	for directories, waits := range map[uint32]bool{0: false, 1: true} {
		choice := ledger.Choice{Machines: []string{"east"}, Chosen: "east", Counted: true, DataDirectories: directories}
		text := strings.Join(f.dataNotes(&clustermember.Restoration{Dir: "site", Name: "east"}, "app", choice), "\n")
		if strings.Contains(text, "cluster choose east") != waits || strings.Contains(text, "does not wait") == waits {
			t.Errorf("notes for %d directories:\n%s\nwant those of a site that waits: %v", directories, text, waits)
		}
	}
}
