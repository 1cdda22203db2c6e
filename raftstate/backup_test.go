package raftstate

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/raftstate/ledger/ledgertest"
	"github.com/onelease/onelease/raftstate/statepb"
)

// fixtureBackup returns an encoded backup of a fixed state.
func fixtureBackup(t testing.TB) []byte {
	t.Helper()
	s := ledger.New()
	for _, cmd := range ledgertest.Commands2() {
		s, _, _ = s.Apply(ledgertest.Term, cmd)
	}
	b := Backup{State: s, BackupInfo: BackupInfo{Cluster: "one", Node: "node-1", Index: 30, Term: 4, Created: ledgertest.InviteTime}}
	var file bytes.Buffer
	if err := b.Write(&file); err != nil {
		t.Fatal(err)
	}
	return file.Bytes()
}

func TestBackupIsReadBack(t *testing.T) {
	file := fixtureBackup(t)
	b, err := ReadBackup(bytes.NewReader(file))
	if err != nil {
		t.Fatal(err)
	}
	want := BackupInfo{Cluster: "one", Node: "node-1", Index: 30, Term: 4, Created: ledgertest.InviteTime, Generation: 1_700_000_000_123}
	if b.BackupInfo != want || b.State.Destination(ledgertest.Hash(1)).LastSeq != 3 {
		t.Errorf("read %+v, want %+v", b.BackupInfo, want)
	}
	if got := file[:backupHeaderSize]; string(got) != "onelease backup\n\x01" {
		t.Errorf("header = %q, want %q", got, "onelease backup\n\x01")
	}
}

func TestDamagedBackupIsRefused(t *testing.T) {
	file := fixtureBackup(t)
	for i := range file {
		bad := slices.Clone(file)
		bad[i] ^= 1
		if _, err := ReadBackup(bytes.NewReader(bad)); !errors.Is(err, ledger.ErrCorrupt) && !errors.Is(err, ledger.ErrVersion) {
			t.Fatalf("byte %d changed: error %v, want ErrCorrupt", i, err)
		}
		if _, err := ReadBackup(bytes.NewReader(file[:i])); !errors.Is(err, ledger.ErrCorrupt) {
			t.Fatalf("truncated to %d bytes: error %v, want ErrCorrupt", i, err)
		}
	}
	if _, err := ReadBackup(bytes.NewReader(append(slices.Clone(file), 0))); !errors.Is(err, ledger.ErrCorrupt) {
		t.Errorf("one extra byte: error %v, want ErrCorrupt", err)
	}
}

func TestBackupOfAnotherVersionIsRefused(t *testing.T) {
	file := fixtureBackup(t)
	file[backupHeaderSize-1] = 2
	_, err := ReadBackup(bytes.NewReader(file))
	if !errors.Is(err, ledger.ErrVersion) || !strings.Contains(err.Error(), "program that wrote it") {
		t.Errorf("unknown file version: error %v, want ErrVersion with a hint", err)
	}
	var newer bytes.Buffer
	b := Backup{State: &ledger.State{Version: ledger.Version + 1}, BackupInfo: BackupInfo{Node: "node-1"}}
	if err := b.Write(&newer); err != nil {
		t.Fatal(err)
	}
	if _, err := ReadBackup(&newer); !errors.Is(err, ledger.ErrVersion) {
		t.Errorf("unknown state version: error %v, want ErrVersion", err)
	}
}

// FuzzBackup checks that any content with a valid digest is either refused or decodes to a backup
// that survives a round trip.
func FuzzBackup(f *testing.F) {
	file := fixtureBackup(f)
	f.Add(file[backupHeaderSize : len(file)-sha256.Size])
	f.Add([]byte("\x12\x01a\x32\x02\x08\x01"))
	f.Fuzz(func(t *testing.T, body []byte) {
		b, err := decodeBackup(body)
		if err != nil {
			if !errors.Is(err, ledger.ErrCorrupt) && !errors.Is(err, ledger.ErrVersion) {
				t.Fatalf("decodeBackup = %v, want ErrCorrupt or ErrVersion", err)
			}
			return
		}
		var buf bytes.Buffer
		if err := b.Write(&buf); err != nil {
			t.Fatal(err)
		}
		if c, err := ReadBackup(&buf); err != nil || c.BackupInfo != b.BackupInfo {
			t.Fatalf("round trip of %+v = %+v, %v; want the same backup", b, c, err)
		}
	})
}

// takeAndReadBackup takes a backup of s and reads it back.
func takeAndReadBackup(t *testing.T, s *Store) *Backup {
	t.Helper()
	var file bytes.Buffer
	info, err := s.Backup(t.Context(), &file)
	if err != nil {
		t.Fatal(err)
	}
	b, err := ReadBackup(&file)
	if err != nil || b.BackupInfo != info {
		t.Fatalf("ReadBackup = %+v, %v; want %+v", b, err, info)
	}
	return b
}

func TestBackupOfFollowerAndAfterRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		defer c.close()
		apply(t, c.nodes[0].store, ledgertest.Records(1, 5)...)
		c.waitReplicated()
		leaderBackup, followerBackup := takeAndReadBackup(t, c.nodes[0].store), takeAndReadBackup(t, c.nodes[1].store)
		if followerBackup.Node != nodeID(1) || followerBackup.Index+1 != leaderBackup.Index || // the leader's index includes its barrier
			!bytes.Equal(ledgertest.Encode(t, leaderBackup.State), ledgertest.Encode(t, followerBackup.State)) {
			t.Errorf("follower backup = %+v, leader backup = %+v; want the same state, with the follower one index behind", followerBackup.BackupInfo, leaderBackup.BackupInfo)
		}
		c.kill(1)
		if err := c.start(1); err != nil {
			t.Fatal(err)
		}
		if b := takeAndReadBackup(t, c.nodes[1].store); b.State.Destination(ledgertest.Hash(1)).LastSeq != 5 {
			t.Errorf("backup after a restart has %+v, want seq 5", b.State.Destination(ledgertest.Hash(1)))
		}
	})
}

func TestBackupOfNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, network: newNetwork()}
		defer c.close()
		c.addNode(false, 0)
		if _, err := c.nodes[0].store.Backup(t.Context(), new(bytes.Buffer)); !errors.Is(err, ErrNoState) {
			t.Errorf("Backup of a node without state = %v, want ErrNoState", err)
		}
	})
}

// changeAfterBackup applies the commands that run between a backup and its restore.
func changeAfterBackup(t *testing.T, s *Store) {
	t.Helper()
	for _, cmd := range []*statepb.Command{
		ledger.Issue(ledgertest.Hash(1), ledgertest.Records(6, 5)...), ledger.Issue(ledgertest.Hash(2), ledgertest.Record(1, "")), ledger.SetEpoch(ledgertest.Hash(1), 7, "later"),
		ledger.UseInvite("a", ledgertest.InviteTime), ledger.RemoveFrontend("kept"),
	} {
		if _, err := s.Apply(t.Context(), cmd); err != nil {
			t.Fatal(err)
		}
	}
}

func TestRestoreOnRunningCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, network: newNetwork(), useDirs: true}
		defer c.close()
		c.startNodes(3, 0)
		leader := c.nodes[0].store
		for _, cmd := range []*statepb.Command{
			ledger.SetGeneration(5), ledger.PutFrontend("kept", ledgertest.Hash(1), ledger.Roles{Member: true}), ledger.PutInvite(ledgertest.Invite("a"), ledgertest.InviteTime),
			ledger.Issue(ledgertest.Hash(1), ledgertest.Records(1, 5)...),
		} {
			if _, err := leader.Apply(t.Context(), cmd); err != nil {
				t.Fatal(err)
			}
		}
		b := takeAndReadBackup(t, leader)
		changeAfterBackup(t, leader)
		now := time.Now()
		if err := leader.Restore(t.Context(), b, now); err != nil {
			t.Fatal(err)
		}
		apply(t, leader, ledgertest.Record(11, ""))
		c.waitReplicated()
		c.kill(2)
		if err := c.start(2); err != nil {
			t.Fatal(err)
		}
		c.waitReplicated()
		for i, n := range c.nodes {
			s := n.store.State()
			d := s.Destination(ledgertest.Hash(1))
			if _, ok := s.Frontends["kept"]; !ok || len(s.Invites) != 0 || s.Generation != uint64(now.UnixMilli()) {
				t.Errorf("node %d has frontends %v, invites %v, generation %d; want frontend \"kept\", no invites and generation %d", i, s.Frontends, s.Invites, s.Generation, now.UnixMilli())
			}
			if d.LastSeq != 11 || d.LastPublished != ledgertest.Record(11, "").Published || d.Epoch != 7 || s.Destination(ledgertest.Hash(2)).LastSeq != 1 {
				t.Errorf("node %d has %+v and %+v, want the records and the epoch from after the backup", i, d, s.Destination(ledgertest.Hash(2)))
			}
		}
		if n := len(members(t, leader)); n != 3 {
			t.Errorf("got %d members after the restore, want 3", n)
		}
	})
}

func TestRestoreRefuses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		defer c.close()
		apply(t, c.nodes[0].store, ledgertest.Record(1, ""))
		b := takeAndReadBackup(t, c.nodes[0].store)
		if err := c.nodes[1].store.Restore(t.Context(), b, time.Now()); !errors.Is(err, ledger.ErrNotLeader) {
			t.Errorf("on a follower: error %v, want ErrNotLeader", err)
		}
		b.Cluster = "another"
		if err := c.nodes[0].store.Restore(t.Context(), b, time.Now()); !errors.Is(err, ErrNotMember) {
			t.Errorf("backup of another cluster: error %v, want ErrNotMember", err)
		}
	})
}

// TestRestoreAmidCommands checks that no acknowledged record is issued twice when restores run
// concurrently with commands.
func TestRestoreAmidCommands(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		defer c.close()
		s := c.nodes[0].store
		apply(t, s, ledgertest.Record(1, ""))
		b := takeAndReadBackup(t, s)
		var acks []ledger.Result
		done := make(chan struct{})
		go func() {
			defer close(done)
			for range 300 {
				seq, published := s.State().Destination(ledgertest.Hash(1)).Next(time.Now())
				r, err := s.Apply(t.Context(), ledger.Issue(ledgertest.Hash(1), ledger.Record{Seq: seq, Published: published, Expires: published + 1}))
				if err == nil {
					acks = append(acks, r)
				} else if !errors.Is(err, ledger.ErrNotLeader) {
					t.Errorf("Apply during restores = %v, want none or ErrNotLeader", err)
				}
				time.Sleep(time.Millisecond) // in virtual time
			}
		}()
		for range 30 {
			if err := s.Restore(t.Context(), b, time.Now()); err != nil {
				t.Fatal(err)
			}
			time.Sleep(10 * time.Millisecond) // in virtual time
		}
		<-done
		for i := 1; i < len(acks); i++ {
			if acks[i].Seq <= acks[i-1].Seq || acks[i].Published <= acks[i-1].Published {
				t.Fatalf("issued %+v after %+v, want a higher seq and a later published time", acks[i], acks[i-1])
			}
		}
		if d := s.State().Destination(ledgertest.Hash(1)); len(acks) < 100 || d.LastSeq != acks[len(acks)-1].Seq {
			t.Errorf("issued %d records and the state has %+v, want at least 100 and the last acknowledged seq", len(acks), d)
		}
	})
}

func TestRestoreToADirectory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		apply(t, c.nodes[0].store, ledgertest.Records(1, 5)...)
		b := takeAndReadBackup(t, c.nodes[0].store)
		c.close()
		c = &cluster{t: t, network: newNetwork(), useDirs: true}
		defer c.close()
		c.nodes = []*node{{
			config:    Config{ID: nodeID(0), Dir: t.TempDir(), Logger: discardLogger},
			transport: TransportConfig{ID: nodeID(0), Cluster: testCluster, Advertise: nodeAddr(0), Logger: discardLogger},
		}}
		dir := c.nodes[0].config.Dir
		if err := RestoreDir(dir, nodeID(0), nodeAddr(0), b); err != nil {
			t.Fatal(err)
		}
		if err := RestoreDir(dir, nodeID(0), nodeAddr(0), b); !errors.Is(err, ErrBootstrapped) {
			t.Errorf("second RestoreDir: error %v, want ErrBootstrapped", err)
		}
		if err := c.start(0); err != nil {
			t.Fatal(err)
		}
		s := c.nodes[0].store
		waitLeader(t, s)
		d := s.State().Destination(ledgertest.Hash(1))
		if d.LastSeq != 5 || d.LastPublished < ledgertest.Record(5, "").Published || s.State().Generation < uint64(time.Now().Add(-time.Minute).UnixMilli()) {
			t.Errorf("restored %+v with generation %d, want seq 5 and a new generation", d, s.State().Generation)
		}
		seq, published := d.Next(time.Now())
		if _, err := s.Apply(t.Context(), ledger.Issue(ledgertest.Hash(1), ledger.Record{Seq: seq, Published: published, Expires: published + 1})); err != nil {
			t.Fatal(err)
		}
		c.addNode(false, 0)
		if err := s.AddMember(t.Context(), nodeID(1), nodeAddr(1), true); err != nil {
			t.Fatal(err)
		}
		c.waitReplicated()
		if got := c.nodes[1].store.State().Destination(ledgertest.Hash(1)); got.LastSeq != 6 {
			t.Errorf("the added node has %+v, want seq 6", got)
		}
	})
}
