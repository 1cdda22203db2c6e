package replica

import (
	"encoding/binary"
	"errors"
	"fmt"
	"sync"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	bolt "go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"github.com/onelease/onelease/internal/disk"
	"github.com/onelease/onelease/raftstate/replica/cutfile"
)

// Raft's keys. They exist from the start, so a missing one is damage.
const (
	keyTerm      = "CurrentTerm"
	keyVoteTerm  = "LastVoteTerm"
	keyCandidate = "LastVoteCand"
)

// A logFile is a member's log, term and vote, with checksums. The log has no gaps.
type logFile struct {
	path string
	db   *raftboltdb.BoltStore

	mu          sync.Mutex // is held while the log changes
	first, last uint64     // 0 if it is empty
}

func createLog(path string, identity map[string]string) error {
	db, err := raftboltdb.NewBoltStore(path)
	if err != nil {
		return err
	}

	l := &logFile{path: path, db: db}
	err = errors.Join(l.setNumber(keyTerm, 0), l.setNumber(keyVoteTerm, 0), l.set(keyCandidate, nil))
	for key, value := range identity {
		err = errors.Join(err, l.set(key, []byte(value)))
	}
	return errors.Join(err, db.Close())
}

func openLog(path string) (*logFile, error) {
	l := &logFile{path: path}
	err := cutfile.GuardOpen(path, func(options *bolt.Options) (err error) {
		l.db, err = raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: options})
		return err
	})
	if err != nil {
		return nil, err
	}

	if err := l.verify(); err != nil {
		l.db.Close()
		return nil, fmt.Errorf("verify %s: %w", path, err)
	}
	return l, nil
}

func (l *logFile) verify() error {
	if err := l.loadBoundsLocked(); err != nil { // nobody else has l yet
		return err
	}
	for _, key := range []string{keyTerm, keyVoteTerm, keyCandidate} {
		if _, err := l.get(key); err != nil {
			return err
		}
	}

	if l.first > l.last || (l.first == 0 && l.last > 0) {
		return fmt.Errorf("the log runs from %d to %d: %w", l.first, l.last, ErrDamaged)
	}
	for index := max(l.first, 1); index <= l.last; index++ {
		if err := l.entry(index, new(raft.Log)); err != nil {
			return err
		}
	}
	return nil
}

func (l *logFile) loadBoundsLocked() error {
	return cutfile.Guard(func() (err error) {
		l.first, err = l.db.FirstIndex()
		if err != nil {
			return err
		}
		l.last, err = l.db.LastIndex()
		return err
	})
}

func (l *logFile) bounds() (first, last uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.first, l.last
}

func (l *logFile) write(do func() error) error {
	if err := disk.Write(l.path, func() error { return cutfile.Guard(do) }); err != nil {
		return fmt.Errorf("write to %s: %w", l.path, err)
	}
	return nil
}

// change writes to the log.
func (l *logFile) change(do func() error) error {
	return l.write(func() error {
		l.mu.Lock()
		defer l.mu.Unlock()

		if err := do(); err != nil {
			return err
		}
		return l.loadBoundsLocked()
	})
}

func (l *logFile) get(key string) (value []byte, err error) {
	err = cutfile.Guard(func() (err error) {
		value, err = l.db.Get([]byte(key))
		return err
	})
	if err != nil && !errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return nil, err
	}
	return cutfile.Unseal([]byte(key), value)
}

func (l *logFile) set(key string, value []byte) error {
	return l.write(func() error { return l.db.Set([]byte(key), cutfile.Seal([]byte(key), value)) })
}

func (l *logFile) setNumber(key string, n uint64) error {
	return l.set(key, binary.BigEndian.AppendUint64(nil, n))
}

// sealKey returns the fields of an entry that its checksum covers besides the data.
func sealKey(index uint64, e *raft.Log) []byte {
	key := binary.BigEndian.AppendUint64(nil, index)
	key = binary.BigEndian.AppendUint64(key, e.Index)
	key = binary.BigEndian.AppendUint64(key, e.Term)
	return append(key, byte(e.Type))
}

// entry reads an entry. It returns raft.ErrLogNotFound only for one outside the log.
func (l *logFile) entry(index uint64, e *raft.Log) error {
	read := func() error { return l.db.GetLog(index, e) }
	err := cutfile.Guard(read)
	if err == raft.ErrLogNotFound {
		l.mu.Lock()
		defer l.mu.Unlock()
		if index == 0 || index < l.first || index > l.last {
			return err
		}
		err = cutfile.Guard(read) // it may have just been stored
	}

	if errors.Is(err, bolterrors.ErrDatabaseNotOpen) {
		return err
	}
	if err != nil {
		return fmt.Errorf("entry %d of %s: %v: %w", index, l.path, err, ErrDamaged)
	}
	e.Data, err = cutfile.Unseal(sealKey(index, e), e.Data)
	return err
}

func (l *logFile) append(entries ...*raft.Log) error {
	sealed := make([]*raft.Log, len(entries))
	for i, e := range entries {
		sealed[i] = &raft.Log{Index: e.Index, Term: e.Term, Type: e.Type, Data: cutfile.Seal(sealKey(e.Index, e), e.Data)}
	}
	return l.change(func() error { return l.db.StoreLogs(sealed) })
}

func (l *logFile) remove(from, to uint64) error {
	return l.change(func() error { return l.db.DeleteRange(from, to) })
}

// align makes the log fit a tree that has come from elsewhere. A log that does not lead to the tree's position is
// discarded, since its entries may never have been committed; align then returns its last index.
//
// A placeholder takes its place, with which Raft can check the next entry. It is never sent, since it has no predecessor.
func (l *logFile) align(tree cutfile.Position) (discardedUpTo uint64, err error) {
	first, last := l.bounds()
	switch {
	case first > tree.Index+1:
		return 0, fmt.Errorf("%s begins at entry %d, but the data ends at %d: %w", l.path, first, tree.Index, ErrDamaged)
	case first == tree.Index+1, tree.Index == 0:
		return 0, nil
	}

	var e raft.Log
	err = l.entry(tree.Index, &e)
	if err != nil && err != raft.ErrLogNotFound {
		return 0, err
	}
	if err == nil && e.Term == tree.Term {
		return 0, nil
	}

	if err := l.remove(first, last); err != nil {
		return 0, err
	}
	return last, l.append(&raft.Log{Index: tree.Index, Term: tree.Term, Type: raft.LogNoop})
}
