package solo

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/raftstate/ledger/ledgertest"
)

func open(t *testing.T, dir string) *Store {
	t.Helper()
	s, err := Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

// issue commits a record with the given seq and returns its term.
func issue(t *testing.T, s *Store, seq uint64) uint64 {
	t.Helper()
	r, err := s.Apply(t.Context(), ledger.Issue(ledgertest.Hash(1), ledgertest.Record(seq, "")))
	if err != nil || r.Seq != seq || r.Published != ledgertest.Record(seq, "").Published {
		t.Fatalf("Apply of seq %d = %+v, %v; want that record committed", seq, r, err)
	}
	return r.Term
}

func TestRestartHasAllAndANewTerm(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "made")
	s := open(t, dir)
	if leader := s.Leader(); !leader.Self || !<-s.LeaderCh() {
		t.Errorf("Leader = %+v, want this store", leader)
	}
	for _, cmd := range ledgertest.Commands2() {
		if _, err := s.Apply(t.Context(), cmd); err != nil {
			t.Fatal(err)
		}
	}
	want := ledgertest.Encode(t, s.State())
	term := issue(t, s, 4)
	for range 3 {
		s.Close()
		s = open(t, dir)
		seq := s.State().Destination(ledgertest.Hash(1)).LastSeq
		later := issue(t, s, seq+1)
		if seq < 4 || later <= term {
			t.Errorf("after a restart: seq = %d, term = %d; want seq 4 or more and a term above %d", seq, later, term)
		}
		term = later
	}
	if bytes.Equal(ledgertest.Encode(t, s.State()), want) {
		t.Error("state did not change after more LeaseSets were issued")
	}
	if s.State().Generation != 1_700_000_000_123 || len(s.State().Invites) != 1 {
		t.Errorf("state after restarts = %+v, want the original generation and invitation", s.State())
	}
}

func TestRefusedCommandChangesNothing(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir)
	issue(t, s, 1)
	before, _ := os.ReadFile(filepath.Join(dir, ledger.SoloFile))
	if _, err := s.Apply(t.Context(), ledger.Issue(ledgertest.Hash(1), ledgertest.Record(1, ""))); !errors.Is(err, ledger.ErrStale) {
		t.Errorf("Apply of a repeated seq = %v, want ErrStale", err)
	}
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := s.Apply(canceled, ledger.RemoveInvite("a")); !errors.Is(err, context.Canceled) || errors.Is(err, ledger.ErrUncertain) {
		t.Errorf("Apply with a canceled context = %v, want Canceled and not ErrUncertain", err)
	}
	if after, _ := os.ReadFile(filepath.Join(dir, ledger.SoloFile)); !bytes.Equal(before, after) {
		t.Error("a refused command changed the file")
	}
}

// TestDiskFails checks that a command that cannot be written is not committed, and that the next
// command follows the last committed one.
func TestDiskFails(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir)
	issue(t, s, 1)
	moved := dir + "-away"
	if err := os.Rename(dir, moved); err != nil {
		t.Fatal(err)
	}
	_, err := s.Apply(t.Context(), ledger.Issue(ledgertest.Hash(1), ledgertest.Record(2, "")))
	if !errors.Is(err, ledger.ErrUncertain) || !errors.Is(err, os.ErrNotExist) {
		t.Errorf("Apply = %v, want ErrUncertain wrapping the disk error", err)
	}
	if seq := s.State().Destination(ledgertest.Hash(1)).LastSeq; seq != 1 {
		t.Errorf("seq after a failed write = %d, want 1", seq)
	}
	if err := os.Rename(moved, dir); err != nil {
		t.Fatal(err)
	}
	issue(t, s, 2)
	s.Close()
	if seq := open(t, dir).State().Destination(ledgertest.Hash(1)).LastSeq; seq != 2 {
		t.Errorf("seq after reopening = %d, want 2", seq)
	}
}

func TestClosed(t *testing.T) {
	s := open(t, t.TempDir())
	s.Close()
	if err := s.Close(); err != nil {
		t.Errorf("second Close = %v, want nil", err)
	}
	_, err := s.Apply(t.Context(), ledger.RemoveInvite("a"))
	if !errors.Is(err, ledger.ErrClosed) || !errors.Is(s.Barrier(t.Context()), ledger.ErrClosed) || s.Leader().Self {
		t.Errorf("after Close: Apply = %v, Leader = %+v; want ErrClosed and no leadership", err, s.Leader())
	}
}

func TestEnsureGeneration(t *testing.T) {
	s := open(t, t.TempDir())
	now := time.UnixMilli(1_800_000_000_000)
	for range 2 {
		if err := s.EnsureGeneration(t.Context(), now); err != nil {
			t.Fatal(err)
		}
		now = now.Add(time.Hour)
	}
	if gen := s.State().Generation; gen != 1_800_000_000_000 {
		t.Errorf("generation = %d, want the time of the first call", gen)
	}
}

func TestOneProgramOnly(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir)
	if _, err := Open(dir); !errors.Is(err, ledger.ErrLocked) || !strings.Contains(err.Error(), dir) {
		t.Errorf("second Open = %v, want ErrLocked naming the directory", err)
	}
	s.Close()
	open(t, dir)
}

func TestDamagedFileIsRefused(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, ledger.SoloFile)
	s := open(t, dir)
	issue(t, s, 1)
	s.Close()
	valid, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for i := range valid {
		bad := bytes.Clone(valid)
		bad[i] ^= 1
		if _, _, err := decode(bad); !errors.Is(err, ledger.ErrCorrupt) && !errors.Is(err, ledger.ErrVersion) {
			t.Fatalf("decode with byte %d changed = %v, want ErrCorrupt or ErrVersion", i, err)
		}
		if _, _, err := decode(valid[:i]); !errors.Is(err, ledger.ErrCorrupt) {
			t.Fatalf("decode of the first %d bytes = %v, want ErrCorrupt", i, err)
		}
	}
	if err := os.WriteFile(path, valid[:len(valid)-1], 0o600); err != nil {
		t.Fatal(err)
	}
	_, err = Open(dir)
	if !errors.Is(err, ledger.ErrCorrupt) || !strings.Contains(err.Error(), path) || !strings.Contains(err.Error(), "onelease restore") {
		t.Errorf("Open = %v, want ErrCorrupt with the path and a hint", err)
	}
	if err := os.WriteFile(path, valid, 0o600); err != nil {
		t.Fatal(err)
	}
	if seq := open(t, dir).State().Destination(ledgertest.Hash(1)).LastSeq; seq != 1 {
		t.Errorf("seq after restoring the file = %d, want 1", seq)
	}
}

// TestRaftsDirectoryIsRefused checks that neither kind of store accepts a directory with the
// other's state.
func TestRaftsDirectoryIsRefused(t *testing.T) {
	logger := slog.New(slog.DiscardHandler)
	for _, sub := range []string{"", "raft", "b1/raft"} {
		dir := t.TempDir()
		r, err := raftstate.Open(raftstate.Config{ID: "local", Dir: filepath.Join(dir, sub), Logger: logger})
		if err != nil {
			t.Fatal(err)
		}
		r.Close()
		if _, err := Open(dir); !errors.Is(err, ledger.ErrInvalid) || !strings.Contains(err.Error(), "two minutes") {
			t.Errorf("Open with raft's state in %q = %v, want ErrInvalid with a hint", sub, err)
		}
	}
	dir := t.TempDir()
	open(t, dir)
	if _, err := raftstate.Open(raftstate.Config{ID: "local", Dir: dir, Logger: logger}); !errors.Is(err, raftstate.ErrNotMember) {
		t.Errorf("raftstate.Open of a solo directory = %v, want ErrNotMember", err)
	}
}

// TestMemory checks that an in-memory store respects the date of the last LeaseSet and keeps its
// state until Close.
func TestMemory(t *testing.T) {
	hash := ledgertest.Hash(1)
	now := time.Unix(1_800_000_000, 0)
	s := Memory(hash, uint32(now.Unix())+20, 7)
	if err := s.EnsureGeneration(t.Context(), now); err != nil {
		t.Fatal(err)
	}
	d := s.State().Destination(hash)
	if seq, published := d.Next(now); seq != 1 || int64(published) != now.Unix()+21 || d.Epoch != 7 {
		t.Errorf("first LeaseSet has seq %d, date %d, epoch %d; want seq 1, the next second, epoch 7", seq, published, d.Epoch)
	}
	record := ledgertest.Record(1, "")
	record.Published = uint32(now.Unix()) + 20
	record.Expires = record.Published + 60
	if _, err := s.Apply(t.Context(), ledger.Issue(hash, record)); !errors.Is(err, ledger.ErrStale) {
		t.Errorf("Apply with the previous date = %v, want ErrStale", err)
	}
	record.Published++
	if r, err := s.Apply(t.Context(), ledger.Issue(hash, record)); err != nil || r.Term != 1 || r.Published != record.Published {
		t.Errorf("Apply = %+v, %v; want the record in term 1", r, err)
	}
	if !s.Leader().Self || !<-s.LeaderCh() {
		t.Error("store is not the leader")
	}
	if err := s.Close(); err != nil {
		t.Error(err)
	}
	if _, err := s.Apply(context.Background(), ledger.Issue(hash)); !errors.Is(err, ledger.ErrClosed) {
		t.Errorf("Apply after Close = %v, want ErrClosed", err)
	}
}

// TestOneTakeover checks that a balancer takes over leadership, and logs it, exactly once at
// startup.
func TestOneTakeover(t *testing.T) {
	keys, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	for range 10 {
		synctest.Test(t, func(t *testing.T) {
			var log bytes.Buffer
			b, err := balancer.New(balancer.Config{
				Keys: keys, Store: Memory(keys.Destination.Hash(), 0, 0), Logger: slog.New(slog.NewTextHandler(&log, nil)),
			})
			if err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()
			if err := b.Run(ctx); err != nil || strings.Count(log.String(), "this balancer leads") != 1 {
				t.Fatalf("Run = %v, want nil and one takeover in the log:\n%s", err, &log)
			}
		})
	}
}
