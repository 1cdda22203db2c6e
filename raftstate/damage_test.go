package raftstate

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"google.golang.org/protobuf/proto"

	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/raftstate/ledger/ledgertest"
	"github.com/onelease/onelease/raftstate/statepb"
)

// editLog edits the log in dir, which no Store may have open.
func editLog(t *testing.T, dir string, edit func(*raftboltdb.BoltStore) error) {
	t.Helper()
	db, err := raftboltdb.NewBoltStore(filepath.Join(dir, dbName))
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	if err := edit(db); err != nil {
		t.Fatal(err)
	}
}

// truncateLog drops the first n entries.
func truncateLog(t *testing.T, dir string, n uint64) {
	t.Helper()
	editLog(t, dir, func(db *raftboltdb.BoltStore) error { return db.DeleteRange(1, n) })
}

// replaceCommand replaces the last log entry with data.
func replaceCommand(t *testing.T, dir string, data []byte) {
	t.Helper()
	editLog(t, dir, func(db *raftboltdb.BoltStore) error {
		last, err := db.LastIndex()
		if err != nil {
			return err
		}
		return db.StoreLog(&raft.Log{Index: last, Term: 2, Type: raft.LogCommand, Data: data})
	})
}

// editFile edits the newest file with the given name under dir.
func editFile(t *testing.T, dir, name string, edit func([]byte) []byte) {
	t.Helper()
	var path string
	filepath.WalkDir(dir, func(p string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Name() == name {
			path = p
		}
		return err
	})
	b, err := os.ReadFile(path)
	if err == nil {
		err = os.WriteFile(path, edit(b), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func corruptMiddleByte(b []byte) []byte {
	b[len(b)/2] ^= 0x55
	return b
}

// makeState returns a directory with a snapshot up to seq 5 and a log up to seq 10.
func makeState(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	s := open(t, Config{Dir: dir})
	defer s.Close()
	apply(t, s, ledgertest.Records(1, 5)...)
	if err := s.Snapshot(); err != nil {
		t.Fatal(err)
	}
	apply(t, s, ledgertest.Records(6, 5)...)
	return dir
}

func TestDamagedStateIsRefused(t *testing.T) {
	for name, c := range map[string]struct {
		damage func(t *testing.T, dir string)
		want   error
	}{
		"raft.db is not a database": {func(t *testing.T, dir string) {
			editFile(t, dir, "raft.db", func(b []byte) []byte { return bytes.Repeat([]byte("text"), len(b)/4) })
		}, ledger.ErrCorrupt},
		"raft.db is short": {func(t *testing.T, dir string) {
			editFile(t, dir, "raft.db", func(b []byte) []byte { return b[:100] })
		}, ledger.ErrCorrupt},
		"raft.db is truncated": {func(t *testing.T, dir string) {
			editFile(t, dir, "raft.db", func(b []byte) []byte { return b[:3*os.Getpagesize()] })
		}, ledger.ErrCorrupt},
		"raft.db has bad pages": {func(t *testing.T, dir string) {
			editFile(t, dir, "raft.db", func(b []byte) []byte {
				head := 2 * os.Getpagesize()
				return append(b[:head], bytes.Repeat([]byte{0xff}, len(b)-head)...)
			})
		}, ledger.ErrCorrupt},
		"raft.db is missing": {func(t *testing.T, dir string) { os.Remove(filepath.Join(dir, dbName)) }, ledger.ErrCorrupt},
		"the snapshots are missing": {func(t *testing.T, dir string) {
			truncateLog(t, dir, 4)
			os.RemoveAll(filepath.Join(dir, snapshotDir))
		}, ledger.ErrCorrupt},
		"the only snapshot is bad": {func(t *testing.T, dir string) { editFile(t, dir, "state.bin", corruptMiddleByte) }, ledger.ErrCorrupt},
		"a log entry is bad":       {func(t *testing.T, dir string) { replaceCommand(t, dir, []byte("\xff\xff")) }, ledger.ErrCorrupt},
		"a newer log": {func(t *testing.T, dir string) {
			newer, _ := proto.Marshal(&statepb.Command{Version: ledger.Version + 1})
			replaceCommand(t, dir, newer)
		}, ledger.ErrVersion},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := makeState(t)
				c.damage(t, dir)
				s, err := Open(Config{ID: "node-1", Dir: dir, Logger: discardLogger})
				if err == nil {
					s.Close()
				}
				if !errors.Is(err, c.want) || (err != nil && !strings.Contains(err.Error(), dir)) {
					t.Errorf("Open of the damaged state = %v, want %v naming the directory", err, c.want)
				}
			})
		})
	}
}

// makeSecondSnapshot takes another snapshot in dir and corrupts it.
func makeSecondSnapshot(t *testing.T, dir string) {
	t.Helper()
	s := open(t, Config{Dir: dir})
	defer s.Close()
	if err := s.Barrier(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := s.Snapshot(); err != nil {
		t.Fatal(err)
	}
	editFile(t, dir, "state.bin", corruptMiddleByte)
}

func TestOlderSnapshotIsUsedIfTheLogIsComplete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := makeState(t)
		makeSecondSnapshot(t, dir)
		if s, _ := reopen(t, dir); s.Destination(ledgertest.Hash(1)).LastSeq != 10 {
			t.Errorf("restored seq %d, want 10", s.Destination(ledgertest.Hash(1)).LastSeq)
		}
	})
	for name, deletedRange := range map[string][2]uint64{"middle": {8, 9}, "end": {9, 100}, "all": {1, 100}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := makeState(t)
				makeSecondSnapshot(t, dir)
				editLog(t, dir, func(db *raftboltdb.BoltStore) error { return db.DeleteRange(deletedRange[0], deletedRange[1]) })
				s, err := Open(Config{ID: "node-1", Dir: dir, Logger: discardLogger})
				if err == nil {
					s.Close()
				}
				if !errors.Is(err, ledger.ErrCorrupt) {
					t.Errorf("Open with a damaged snapshot and missing log entries = %v, want ErrCorrupt", err)
				}
			})
		})
	}
}

func TestOpenTwice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		s := open(t, Config{Dir: dir})
		defer s.Close()
		_, err := Open(Config{ID: "node-1", Dir: dir, Logger: discardLogger})
		if !errors.Is(err, ledger.ErrLocked) || !strings.Contains(err.Error(), filepath.Join(dir, dbName)) {
			t.Errorf("second Open = %v, want ErrLocked naming the file", err)
		}
	})
}

func TestOpenStateOfAnotherNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := makeState(t)
		_, err := Open(Config{ID: "node-2", Dir: dir, Logger: discardLogger})
		if !errors.Is(err, ErrNotMember) || !strings.Contains(err.Error(), "node-1") {
			t.Errorf("Open of another node's state = %v, want ErrNotMember naming node-1", err)
		}
	})
}

func TestOpenAfterInterruptedFirstStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		editLog(t, dir, func(db *raftboltdb.BoltStore) error { return db.SetUint64([]byte("CurrentTerm"), 1) })
		if _, err := Open(Config{ID: "node-1", Dir: dir, Logger: discardLogger}); !errors.Is(err, ledger.ErrCorrupt) {
			t.Errorf("Open after an interrupted first start = %v, want ErrCorrupt", err)
		}
	})
}

func TestOpenWhereItCannotWrite(t *testing.T) {
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	_, err := Open(Config{ID: "node-1", Dir: filepath.Join(file, "dir"), Logger: discardLogger})
	if err == nil || !strings.Contains(err.Error(), "writable") || errors.Is(err, ledger.ErrCorrupt) {
		t.Errorf("Open below a regular file: error %v, want a hint to use a writable directory", err)
	}
	if os.Geteuid() == 0 {
		return // root may write anywhere
	}
	readOnlyDir := t.TempDir()
	if err := os.Chmod(readOnlyDir, 0o500); err != nil {
		t.Fatal(err)
	}
	_, err = Open(Config{ID: "node-1", Dir: readOnlyDir, Logger: discardLogger})
	if !errors.Is(err, fs.ErrPermission) || !strings.Contains(err.Error(), "writable") {
		t.Errorf("Open in a read-only directory: error %v, want fs.ErrPermission with a hint", err)
	}
}

// apply issues each record and fails the test if one is rejected.
func apply(t testing.TB, s *Store, records ...ledger.Record) {
	t.Helper()
	for _, r := range records {
		if _, err := s.Apply(t.Context(), ledger.Issue(ledgertest.Hash(1), r)); err != nil {
			t.Fatal(err)
		}
	}
}

// reopen opens dir and returns its state and the term of the first command applied after opening.
func reopen(t *testing.T, dir string) (*ledger.State, uint64) {
	t.Helper()
	s := open(t, Config{Dir: dir})
	defer s.Close()
	if err := s.Barrier(t.Context()); err != nil {
		t.Fatal(err)
	}
	state := s.State()
	r, err := s.Apply(t.Context(), ledger.SetEpoch(ledgertest.Hash(9), state.Destination(ledgertest.Hash(9)).Epoch+1, "reopened"))
	if err != nil {
		t.Fatal(err)
	}
	return state, r.Term
}

func TestRestartHasAllThatWasCommitted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		s := open(t, Config{Dir: dir})
		for _, cmd := range ledgertest.Commands2() {
			if _, err := s.Apply(t.Context(), cmd); err != nil {
				t.Fatal(err)
			}
		}
		want := ledgertest.Encode(t, s.State())
		term := s.State().Destination(ledgertest.Hash(1)).LastTerm
		s.Close()
		got, newTerm := reopen(t, dir)
		if !bytes.Equal(ledgertest.Encode(t, got), want) {
			t.Errorf("state after a restart = %+v, want the state from before it", got)
		}
		if newTerm <= term {
			t.Errorf("term after a restart = %d, want more than %d", newTerm, term)
		}
	})
}

func TestRestartFromSnapshotAndLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		s := open(t, Config{Dir: dir})
		apply(t, s, ledgertest.Records(1, 5)...)
		if err := s.Snapshot(); err != nil {
			t.Fatal(err)
		}
		apply(t, s, ledgertest.Records(6, 5)...)
		s.Close()
		truncateLog(t, dir, 3) // so that the snapshot is needed
		if s, _ := reopen(t, dir); s.Destination(ledgertest.Hash(1)).LastSeq != 10 {
			t.Errorf("restored seq %d, want 10", s.Destination(ledgertest.Hash(1)).LastSeq)
		}
	})
}

func TestFilesArePrivate(t *testing.T) {
	defer syscall.Umask(syscall.Umask(0))
	synctest.Test(t, func(t *testing.T) {
		dir := filepath.Join(t.TempDir(), "made", "by", "open")
		s := open(t, Config{Dir: dir})
		defer s.Close()
		apply(t, s, ledgertest.Record(1, ""))
		if err := s.Snapshot(); err != nil {
			t.Fatal(err)
		}
		files := 0
		err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
			if err != nil {
				return err
			}
			info, err := entry.Info()
			want := fs.FileMode(0o600)
			if entry.IsDir() {
				want = 0o700
			} else {
				files++
			}
			if err == nil && info.Mode().Perm() != want {
				t.Errorf("%s has mode %v, want %v", path, info.Mode().Perm(), want)
			}
			return err
		})
		if err != nil || files != 3 {
			t.Errorf("found %d files, err %v; want raft.db and two snapshot files", files, err)
		}
	})
}

func TestSnapshotOfNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := open(t, Config{Dir: t.TempDir()})
		defer s.Close()
		if err := s.Snapshot(); err != nil {
			t.Error(err)
		}
	})
}

// A fullDisk is a log store that fails with ENOSPC while full is set.
type fullDisk struct {
	raft.LogStore
	full atomic.Bool
}

func (d *fullDisk) StoreLog(entry *raft.Log) error { return d.StoreLogs([]*raft.Log{entry}) }

func (d *fullDisk) StoreLogs(entries []*raft.Log) error {
	if d.full.Load() {
		return syscall.ENOSPC
	}
	return d.LogStore.StoreLogs(entries)
}

// newClusterWithFakeDisks returns a three-node cluster whose disks can be made full.
func newClusterWithFakeDisks(t *testing.T) (*cluster, []*fullDisk) {
	t.Helper()
	c := newCluster(t, 3)
	var disks []*fullDisk
	for i, n := range c.nodes {
		c.kill(i)
		disk := &fullDisk{LogStore: n.files.logs}
		n.files.logs = disk
		disks = append(disks, disk)
	}
	for i := range c.nodes {
		if err := c.start(i); err != nil {
			t.Fatal(err)
		}
	}
	return c, disks
}

func TestLeaderWithFullDiskIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, disks := newClusterWithFakeDisks(t)
		defer c.close()
		oldLeader := c.leader(-1)
		apply(t, c.nodes[oldLeader].store, ledgertest.Record(1, ""))
		disks[oldLeader].full.Store(true)
		_, err := c.nodes[oldLeader].store.Apply(t.Context(), ledger.Issue(ledgertest.Hash(1), ledgertest.Record(2, "")))
		if !errors.Is(err, ledger.ErrUncertain) || !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("Apply with a full disk = %v, want ErrUncertain wrapping ENOSPC", err)
		}
		newLeader := c.nodes[c.leader(oldLeader)].store
		if err := newLeader.Barrier(t.Context()); err != nil {
			t.Fatal(err)
		}
		apply(t, newLeader, ledgertest.Record(2, ""))
		c.waitReplicated()
		if c.nodes[oldLeader].store.State().Destination(ledgertest.Hash(1)).LastSeq != 1 {
			t.Error("the node with the full disk applied the new entry")
		}
		disks[oldLeader].full.Store(false)
		c.waitReplicated()
		if got := c.nodes[oldLeader].store.State().Destination(ledgertest.Hash(1)).LastSeq; got != 2 {
			t.Errorf("seq after freeing the disk = %d, want 2", got)
		}
	})
}

func TestFollowerWithFullDiskStopsNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, disks := newClusterWithFakeDisks(t)
		defer c.close()
		leader := c.leader(-1)
		fullNode := (leader + 1) % 3
		disks[fullNode].full.Store(true)
		apply(t, c.nodes[leader].store, ledgertest.Records(1, 5)...)
		c.waitReplicated()
		if l := c.nodes[leader].store.Leader(); !l.Self {
			t.Errorf("leader = %+v, want it unchanged", l)
		}
		if m := members(t, c.nodes[leader].store)[nodeID(fullNode)]; m.Lag < 5 {
			t.Errorf("lag of the follower with the full disk = %d, want at least 5", m.Lag)
		}
		disks[fullNode].full.Store(false)
		c.waitReplicated()
		if got := c.nodes[fullNode].store.State().Destination(ledgertest.Hash(1)).LastSeq; got != 5 {
			t.Errorf("seq after freeing the disk = %d, want 5", got)
		}
	})
}

// copyAsAfterPowerLoss copies the database as it would be on disk after a power loss during a
// write. Bolt writes the new pages first and then one of the two meta pages at the start of the
// file, which refers to them. A copy is therefore consistent if the meta pages did not change while
// it was made; otherwise the copy is retried.
func copyAsAfterPowerLoss(t *testing.T, from, to string) {
	t.Helper()
	readMetaPages := func() []byte {
		file, err := os.Open(from)
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		b := make([]byte, 2*os.Getpagesize())
		if _, err := file.ReadAt(b, 0); err != nil {
			t.Fatal(err)
		}
		return b
	}
	for {
		metaPages := readMetaPages()
		content, err := os.ReadFile(from)
		if err != nil {
			t.Fatal(err)
		}
		if bytes.Equal(metaPages, readMetaPages()) && bytes.HasPrefix(content, metaPages) {
			if err := os.WriteFile(to, content, 0o600); err != nil {
				t.Fatal(err)
			}
			return
		}
	}
}

// TestPowerLossAmidAppends checks that after a power loss at any time the directory opens with all
// acknowledged records.
func TestPowerLossAmidAppends(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		s := open(t, Config{Dir: dir})
		defer s.Close()
		ctx, cancel := context.WithCancel(t.Context())
		var acked atomic.Uint64
		progress := make(chan struct{}) // signals that another record was acknowledged
		done := make(chan struct{})
		go func() {
			defer close(done)
			for seq := uint64(1); ctx.Err() == nil; seq++ {
				if _, err := s.Apply(t.Context(), ledger.Issue(ledgertest.Hash(1), ledgertest.Record(seq, ""))); err != nil {
					t.Error(err)
					return
				}
				acked.Store(seq)
				select {
				case progress <- struct{}{}:
				default:
				}
			}
		}()
		type dbCopy struct {
			dir                 string
			seqBefore, seqAfter uint64 // last acknowledged seq before and after copying
		}
		var copies []dbCopy
		for range 15 {
			for range 3 {
				<-progress
			}
			c := dbCopy{dir: t.TempDir(), seqBefore: acked.Load()}
			copyAsAfterPowerLoss(t, filepath.Join(dir, dbName), filepath.Join(c.dir, dbName))
			c.seqAfter = acked.Load()
			copies = append(copies, c)
		}
		cancel()
		<-done
		for _, c := range copies { // the writer has stopped, so virtual time can advance
			got, _ := reopen(t, c.dir)
			if seq := got.Destination(ledgertest.Hash(1)).LastSeq; seq < c.seqBefore || seq > c.seqAfter+1 {
				t.Errorf("last seq after a power loss = %d, want at least %d and at most one more than %d", seq, c.seqBefore, c.seqAfter)
			}
		}
	})
}
