package replica

import (
	"encoding/binary"
	"io"
	"runtime"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/onelease/onelease/raftstate/replica/cutfile"
)

// Raft panics if a store fails, and its state machine cannot refuse an entry. The types here therefore never return such
// an error: they end the Member, and the calling goroutine.

// must does not return if err is an error. Raft's deferred calls then refuse the pending request, and let Shutdown finish.
func (m *Member) must(err error) {
	if err != nil {
		m.fail(err)
		runtime.Goexit()
	}
}

// A logStore gives Raft a Member's logFile.
type logStore struct{ m *Member }

func (s logStore) FirstIndex() (uint64, error) {
	first, _ := s.m.files.log.bounds()
	return first, nil
}

func (s logStore) LastIndex() (uint64, error) {
	_, last := s.m.files.log.bounds()
	return last, nil
}

func (s logStore) GetLog(index uint64, e *raft.Log) error {
	err := s.m.files.log.entry(index, e)
	if err != raft.ErrLogNotFound {
		s.m.must(err)
	}
	return err
}

func (s logStore) StoreLog(e *raft.Log) error { return s.StoreLogs([]*raft.Log{e}) }

// StoreLogs refuses data below the reserve, which Raft tolerates. Changes of the leader and the members still pass.
func (s logStore) StoreLogs(entries []*raft.Log) error {
	hasData := slices.ContainsFunc(entries, func(e *raft.Log) bool { return e.Type == raft.LogCommand })
	if hasData {
		if err := s.m.checkRoom(0); err != nil {
			return err
		}
	}

	s.m.must(s.m.files.log.append(entries...))
	return nil
}

// DeleteRange keeps the log's beginning while another member needs it after a snapshot.
func (s logStore) DeleteRange(from, to uint64) error {
	first, last := s.m.files.log.bounds()
	isTrim := from <= first && to < last
	if isTrim && s.m.transport.followers.needLog() {
		return nil
	}

	s.m.must(s.m.files.log.remove(from, to))
	return nil
}

func (s logStore) Set(key, value []byte) error {
	s.m.must(s.m.files.log.set(string(key), value))
	return nil
}

func (s logStore) Get(key []byte) ([]byte, error) {
	value, err := s.m.files.log.get(string(key))
	s.m.must(err)
	return value, nil
}

func (s logStore) SetUint64(key []byte, n uint64) error {
	s.m.must(s.m.files.log.setNumber(string(key), n))
	return nil
}

func (s logStore) GetUint64(key []byte) (uint64, error) {
	value, err := s.Get(key)
	return binary.BigEndian.Uint64(value), err
}

// A stateMachine gives Raft a Member's tree.
type stateMachine struct{ m *Member }

func (s stateMachine) Apply(e *raft.Log) any { return s.ApplyBatch([]*raft.Log{e})[0] }

func (s stateMachine) ApplyBatch(entries []*raft.Log) []any {
	s.m.must(s.m.files.tree.Apply(recordsOf(entries...)))
	s.m.announce()
	return make([]any, len(entries))
}

// recordsOf omits the entries that only concern Raft.
func recordsOf(entries ...*raft.Log) (records []cutfile.Record) {
	for _, e := range entries {
		position := cutfile.Position{Index: e.Index, Term: e.Term}
		switch e.Type {
		case raft.LogCommand:
			records = append(records, cutfile.Record{Position: position, Entry: e.Data})
		case raft.LogConfiguration:
			records = append(records, cutfile.Record{Position: position, Members: e.Data})
		}
	}
	return records
}

// Snapshot has nothing to save, since the tree is durable.
func (stateMachine) Snapshot() (raft.FSMSnapshot, error) { return emptySnapshot{}, nil }

// Restore has nothing to do, since the sink has replaced the tree.
func (stateMachine) Restore(io.ReadCloser) error { return nil }

type emptySnapshot struct{}

func (emptySnapshot) Persist(raft.SnapshotSink) error { return nil }
func (emptySnapshot) Release()                        {}

var (
	_ raft.LogStore    = logStore{}
	_ raft.StableStore = logStore{}
	_ raft.BatchingFSM = stateMachine{}
)
