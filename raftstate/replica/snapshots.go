package replica

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/onelease/onelease/raftstate/replica/cutfile"
)

// The IDs of snapshots.
const (
	currentID  = "current"  // the tree as it is
	receivedID = "received" // the one that was last received
)

// errLogReplaced ends a member whose Raft remembers the end of a log that has been discarded, and would refuse all entries.
var errLogReplaced = errors.New("a snapshot has replaced a longer log; the member must start again")

// A snapshotStore presents a Member's tree as its only snapshot.
type snapshotStore struct {
	m        *Member
	received atomic.Pointer[raft.SnapshotMeta]
}

func (s *snapshotStore) List() ([]*raft.SnapshotMeta, error) {
	if s.m.files.tree.Head().Index == 0 {
		return nil, nil
	}
	return []*raft.SnapshotMeta{s.current()}, nil
}

func (s *snapshotStore) current() *raft.SnapshotMeta {
	head := s.m.files.tree.Head()
	return &raft.SnapshotMeta{
		Version:            raft.SnapshotVersionMax,
		ID:                 currentID,
		Index:              head.Index,
		Term:               head.Term,
		Configuration:      membersOf(head),
		ConfigurationIndex: head.MembersIndex,
	}
}

func membersOf(head cutfile.Head) raft.Configuration {
	if head.MembersIndex == 0 {
		return raft.Configuration{}
	}
	return raft.DecodeConfiguration(head.Members)
}

// Open returns no content. Raft calls it before each attempt to reach a member that is far behind, even a dead one, so the
// copy is left to transport.InstallSnapshot. It may thus be newer than its description; the tree skips what it has applied.
func (s *snapshotStore) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	nothing := io.NopCloser(strings.NewReader(""))
	if id == receivedID {
		return s.received.Load(), nothing, nil
	}
	return s.current(), nothing, nil
}

func (s *snapshotStore) Create(_ raft.SnapshotVersion, index, term uint64, _ raft.Configuration, _ uint64, _ raft.Transport) (raft.SnapshotSink, error) {
	return &sink{store: s, position: cutfile.Position{Index: index, Term: term}}, nil
}

// A sink receives another member's tree. That of a local snapshot gets no bytes, and does nothing.
type sink struct {
	store    *snapshotStore
	position cutfile.Position
	file     *os.File // nil before the first Write
}

func (s *sink) ID() string { return receivedID }

func (s *sink) Write(b []byte) (n int, err error) {
	m := s.store.m
	if err := m.checkRoom(int64(len(b))); err != nil {
		return 0, err
	}

	if s.file == nil {
		s.file, err = os.OpenFile(m.files.tempPath(), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if err != nil {
			return 0, err
		}
	}
	return s.file.Write(b)
}

func (s *sink) Cancel() error {
	if s.file == nil {
		return nil
	}
	s.file.Close()
	return os.Remove(s.file.Name())
}

func (s *sink) Close() error {
	if s.file == nil {
		return nil
	}
	defer os.Remove(s.file.Name())
	if err := s.file.Close(); err != nil {
		return err
	}

	m := s.store.m
	if applied := m.files.tree.Head().Index; s.position.Index < applied { // Raft would go back to entries that may be gone
		return fmt.Errorf("the snapshot ends at entry %d, before %d", s.position.Index, applied)
	}
	err := m.files.tree.Replace(s.file.Name())
	if errors.Is(err, cutfile.ErrBadCopy) {
		return err
	}
	m.must(err)

	discardedUpTo, err := m.files.log.align(s.position)
	m.must(err)
	if discardedUpTo >= s.position.Index {
		m.must(errLogReplaced)
	}

	s.store.received.Store(&raft.SnapshotMeta{ID: receivedID, Index: s.position.Index, Term: s.position.Term})
	m.announce()
	return nil
}

// InstallSnapshot sends a compacted copy of the tree. Sending from a transaction would make the file grow while the
// receiver stalls, and would pass on the deleted data in its free pages.
func (t *transport) InstallSnapshot(id raft.ServerID, machine raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, _ io.Reader) error {
	if err := t.followers.beginSnapshot(id); err != nil {
		return err
	}

	err := t.sendTree(id, machine, *args, resp)
	t.followers.endSnapshot(id, args.LastLogIndex, err == nil && resp.Success)
	return err
}

func (t *transport) sendTree(id raft.ServerID, machine raft.ServerAddress, args raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse) error {
	path, err := t.m.files.copyTree(&t.m.config)
	if err != nil {
		t.m.failIfDamaged(err)
		return err
	}
	defer os.Remove(path)

	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}

	args.Size = info.Size()
	err = t.Transport.InstallSnapshot(id, addressOf(id, machine), &args, resp, f)
	if err != nil && t.m.Err() == nil { // the receiver may have found damage
		t.m.failIfDamaged(t.m.files.tree.Verify())
	}
	return err
}

var _ raft.SnapshotStore = (*snapshotStore)(nil)
