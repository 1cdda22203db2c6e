package backupfile

import (
	"bytes"
	"testing"

	"github.com/onelease/onelease/internal/testkit"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
)

func encode(t testing.TB, ownFile string) []byte {
	var state, file bytes.Buffer
	backup := raftstate.Backup{BackupInfo: raftstate.BackupInfo{Node: "a"}, State: ledger.New()}
	testkit.Check(t, backup.Write(&state))

	f := testkit.Must(New(state.Bytes()))
	f.OwnFile = ownFile
	testkit.Check(t, f.Write(&file))
	return file.Bytes()
}

func TestStateAloneKeepsItsFormat(t *testing.T) {
	_, err := raftstate.ReadBackup(bytes.NewReader(encode(t, "")))
	testkit.Check(t, err)
}

func TestAnyDamageIsDetected(t *testing.T) {
	whole := encode(t, "hops = 3")
	path := testkit.TempFile(t, "backup", string(whole), 0o600)
	if f, err := Read(path); err != nil || f.OwnFile != "hops = 3" {
		t.Fatalf("Read = %+v, %v; want the file as written", f, err)
	}

	for i := range whole {
		flipped := bytes.Clone(whole)
		flipped[i] ^= 1
		for _, damaged := range [][]byte{flipped, whole[:i]} {
			if _, err := Read(testkit.WriteFile(t, path, string(damaged), 0o600)); err == nil {
				t.Errorf("Read accepted damage at byte %d", i)
			}
		}
	}
}

func FuzzHeader(f *testing.F) {
	f.Add(encode(f, "hops = 3"))
	f.Fuzz(func(t *testing.T, data []byte) {
		if _, offset, err := parseHeader(data); err == nil && offset > int64(len(data)) {
			t.Errorf("objects begin at %d, beyond %d bytes", offset, len(data))
		}
	})
}
