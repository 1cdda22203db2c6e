package raftstate

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/raftstate/statepb"
)

// A backup file consists of a 16-byte magic, the file's version (1 byte), a statepb.Backup, and the
// SHA-256 of all preceding bytes.
const (
	backupMagic      = "onelease backup\n"
	backupVersion    = 1
	backupHeaderSize = len(backupMagic) + 1
	maxBackupSize    = ledger.MaxSnapshotSize + 4<<20
)

// BackupInfo describes a backup.
type BackupInfo struct {
	// Cluster is the cluster's ID, and Node the ID of the node that wrote the backup.
	Cluster, Node string
	// Index and Term identify the last raft log entry in the backup.
	Index, Term uint64
	// Generation is the state's generation.
	Generation uint64
	// Created is the time of the backup, in whole milliseconds.
	Created time.Time
}

// A Backup is the state of a cluster at one point of its log.
type Backup struct {
	BackupInfo
	State *ledger.State
	// SealedKeys holds the encrypted keys of added Destinations. A Store neither sets nor reads it.
	SealedKeys map[i2p.Hash][]byte
	// Origin describes the directory that the backup was made from. It is nil in the backups of
	// earlier releases. A Store neither sets nor reads it.
	Origin *statepb.BackupOrigin
}

// Backup writes the state to w while the node runs. A leader's backup includes all earlier commits.
// A follower's may lag, as its Index shows. It contains no keys or secrets. The errors are
// ErrNoState, ErrUncertain, ErrClosed and those of w, which may then hold a partial file.
func (s *Store) Backup(ctx context.Context, w io.Writer) (BackupInfo, error) {
	if s.Leader().Self {
		if err := s.Barrier(ctx); err != nil {
			return BackupInfo{}, fmt.Errorf("back up: %w", err)
		}
	}
	if err := s.beginCommand(); err != nil {
		return BackupInfo{}, fmt.Errorf("back up: %w", err)
	}
	defer s.inFlight.Done()
	b, err := s.takeBackup()
	if err == nil {
		err = b.Write(w)
	}
	if err != nil {
		return BackupInfo{}, fmt.Errorf("back up: %w", err)
	}
	return b.BackupInfo, nil
}

// takeBackup creates a Backup from a snapshot, whose state and index are consistent.
func (s *Store) takeBackup() (*Backup, error) {
	meta, content, err := s.newestSnapshot()
	if err != nil {
		return nil, err
	}
	defer content.Close()
	state, err := ledger.Read(content)
	if err != nil {
		return nil, err
	}

	return &Backup{
		State: state,
		BackupInfo: BackupInfo{
			Cluster:    s.cluster,
			Node:       s.id,
			Index:      meta.Index,
			Term:       meta.Term,
			Generation: state.Generation,
			Created:    time.UnixMilli(time.Now().UnixMilli()),
		},
	}, nil
}

// newestSnapshot takes a snapshot and opens it. If nothing was applied since the node started, it
// opens the last stored snapshot instead.
func (s *Store) newestSnapshot() (*raft.SnapshotMeta, io.ReadCloser, error) {
	future := s.raft.Snapshot()
	err := future.Error()
	if err == nil {
		return future.Open()
	}
	if !errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return nil, nil, err
	}
	metas, err := s.files.snapshots.List()
	if err == nil && len(metas) == 0 {
		err = fmt.Errorf("node %q %w", s.id, ErrNoState)
	}
	if err != nil {
		return nil, nil, err
	}
	return s.files.snapshots.Open(metas[0].ID)
}

// Write writes b in the format that ReadBackup reads.
func (b *Backup) Write(w io.Writer) error {
	var keys []*statepb.SealedKeys
	for _, hash := range b.State.Added() {
		if sealed := b.SealedKeys[hash]; sealed != nil {
			keys = append(keys, &statepb.SealedKeys{DestinationHash: hash[:], Sealed: sealed})
		}
	}

	body, err := proto.MarshalOptions{Deterministic: true}.Marshal(&statepb.Backup{
		Cluster:   b.Cluster,
		Node:      b.Node,
		Index:     b.Index,
		Term:      b.Term,
		CreatedMs: uint64(b.Created.UnixMilli()),
		State:     b.State.ToPB(),
		Keys:      keys,
		Origin:    b.Origin,
	})
	if err != nil {
		return err
	}

	file := append([]byte(backupMagic), backupVersion)
	file = append(file, body...)
	digest := sha256.Sum256(file)
	_, err = w.Write(append(file, digest[:]...))
	return err
}

// ReadBackup reads and checks a file that Store.Backup wrote. The errors are ErrCorrupt, ErrVersion
// and those of r.
func ReadBackup(r io.Reader) (*Backup, error) {
	file, err := io.ReadAll(io.LimitReader(r, maxBackupSize+1))
	if err != nil {
		return nil, fmt.Errorf("read backup: %w", err)
	}
	b, err := parseBackup(file)
	if err != nil {
		return nil, fmt.Errorf("read backup: %w", userfile.ExplainBinary(err, file))
	}
	return b, nil
}

// parseBackup parses a backup file. It checks the version first, since a later version may have its
// digest elsewhere.
func parseBackup(file []byte) (*Backup, error) {
	if len(file) < backupHeaderSize || !bytes.HasPrefix(file, []byte(backupMagic)) {
		return nil, fmt.Errorf("%w: not an Onelease backup; use the file that the backup command wrote", ledger.ErrCorrupt)
	}
	if v := file[backupHeaderSize-1]; v != backupVersion {
		return nil, fmt.Errorf("backup has version %d, but this program reads version %d; use the program that wrote it, or a newer one: %w", v, backupVersion, ledger.ErrVersion)
	}
	digestOffset := len(file) - sha256.Size
	if digestOffset < backupHeaderSize || len(file) > maxBackupSize || sha256.Sum256(file[:digestOffset]) != [sha256.Size]byte(file[digestOffset:]) {
		return nil, fmt.Errorf("%w: the digest does not match the content, so the file was changed or truncated; use another backup", ledger.ErrCorrupt)
	}
	return decodeBackup(file[backupHeaderSize:digestOffset])
}

func decodeBackup(body []byte) (*Backup, error) {
	pb := new(statepb.Backup)
	if err := proto.Unmarshal(body, pb); err != nil {
		return nil, fmt.Errorf("%w: %w", ledger.ErrCorrupt, err)
	}
	if v := pb.GetState().GetVersion(); v > ledger.Version {
		return nil, fmt.Errorf("the backup's state has version %d, but this program reads version %d; use the program that wrote it, or a newer one: %w", v, ledger.Version, ledger.ErrVersion)
	}

	state, err := ledger.FromPB(pb.GetState())
	if err == nil {
		err = ledger.ValidName("node", pb.GetNode())
	}
	if err == nil {
		err = validCluster(pb.GetCluster())
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ledger.ErrCorrupt, err)
	}

	var keys map[i2p.Hash][]byte
	for _, k := range pb.GetKeys() {
		if len(k.GetDestinationHash()) != i2p.HashSize {
			return nil, fmt.Errorf("%w: keys without a Destination", ledger.ErrCorrupt)
		}
		if keys == nil {
			keys = map[i2p.Hash][]byte{}
		}
		keys[i2p.Hash(k.GetDestinationHash())] = k.GetSealed()
	}

	return &Backup{
		State:      state,
		SealedKeys: keys,
		Origin:     pb.GetOrigin(),
		BackupInfo: BackupInfo{
			Cluster:    pb.GetCluster(),
			Node:       pb.GetNode(),
			Index:      pb.GetIndex(),
			Term:       pb.GetTerm(),
			Generation: state.Generation,
			Created:    time.UnixMilli(int64(pb.GetCreatedMs())),
		},
	}, nil
}

// errRestoring rejects commands while the state is being replaced.
var errRestoring = fmt.Errorf("a backup is being restored: %w", ledger.ErrNotLeader)

// Restore replaces the state of all members with the backup's. The membership is unchanged. This
// node must be the leader, and all members must support the backup's version, at least 2. Meanwhile
// commands fail with ErrNotLeader. The errors are ErrVersion, ErrNotLeader, ErrNotMember for a
// backup of another cluster, ErrUncertain and ErrClosed.
func (s *Store) Restore(ctx context.Context, b *Backup, now time.Time) error {
	if err := s.checkRestore(b); err != nil {
		return fmt.Errorf("restore backup: %w", err)
	}
	if err := s.Barrier(ctx); err != nil {
		return fmt.Errorf("restore backup: %w", err)
	}
	// Pause commands, because one that is committed after replaceState has read the state would be
	// lost.
	if err := s.pauseCommands(errRestoring); err != nil {
		return fmt.Errorf("restore backup: %w", err)
	}
	defer s.resumeCommands(errRestoring)
	return wrapError(s.replaceState(ctx, b, now), "restore backup")
}

func (s *Store) checkRestore(b *Backup) error {
	version, limiter := s.writeVersion()
	switch {
	case b.Cluster != s.cluster:
		return fmt.Errorf("backup belongs to cluster %q, but this is cluster %q: %w", b.Cluster, s.cluster, ErrNotMember)
	case !s.Leader().Self:
		return ledger.ErrNotLeader
	case version < max(2, b.State.Version):
		return fmt.Errorf("backup needs version %d: %s: %w", max(2, b.State.Version), s.versionAdvice(limiter), ledger.ErrVersion)
	}
	return nil
}

// replaceState makes raft send the restored state to all members as a snapshot.
func (s *Store) replaceState(ctx context.Context, b *Backup, now time.Time) error {
	content, err := b.State.Restored(s.State(), now).Encode()
	if err != nil {
		return err
	}
	if _, err := ledger.Decode(content); err != nil {
		return err // raft panics on a snapshot that it cannot restore
	}

	meta := &raft.SnapshotMeta{
		Version: raft.SnapshotVersionMax,
		Index:   b.Index,
		Term:    b.Term,
		Size:    int64(len(content)),
	}

	done := make(chan error, 1)
	go func() { done <- s.raft.Restore(meta, io.NopCloser(bytes.NewReader(content)), 0) }()
	select {
	case err := <-done:
		return convertError(err)
	case <-s.closing:
		return ledger.ErrClosed
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", ledger.ErrUncertain, context.Cause(ctx))
	}
}

// RestoreDir writes the state of a backup to a directory without a state, for a cluster that was
// lost completely. Open then starts a cluster whose only member is the node at addr. The other
// nodes are added with empty directories. The errors are ErrInvalid, ErrBootstrapped, ErrLocked and
// those of the file system.
func RestoreDir(dir, id, addr string, b *Backup) error {
	self := Member{ID: id, Addr: addr, Voter: true}
	if err := validMembers([]Member{self}); err != nil {
		return fmt.Errorf("restore to %s: %w", dir, err)
	}
	c := &Config{ID: id, Dir: dir, Cluster: b.Cluster}
	f, err := c.openFiles(newRaftLogger(slog.New(slog.DiscardHandler)))
	if err != nil {
		return fmt.Errorf("restore backup: %w", err)
	}
	err = c.writeRestored(f, b, raftConfiguration([]Member{self}))
	if closeErr := f.close(); err == nil {
		err = closeErr
	}
	return wrapError(err, "restore backup to %s", dir)
}

// writeRestored writes the backup as a snapshot, and then writes the term. If it is interrupted in
// between, the snapshot's term is later than the stored term, which shows that the directory is
// incomplete.
func (c *Config) writeRestored(f *files, b *Backup, members raft.Configuration) error {
	exists, err := raft.HasExistingState(f.logs, f.stable, f.snapshots)
	if err != nil {
		return err
	}
	if exists {
		return fmt.Errorf("the directory %w; keep it and use a new, empty directory, or restore on the running leader", ErrBootstrapped)
	}
	if err := c.checkIdentity(f.stable, false); err != nil {
		return err
	}

	now := time.Now()
	state := b.State.RestoredAlone(now)
	for id, invite := range b.State.Invites {
		if invite.SecretDigest == [32]byte{} { // it admits nobody: see ledger.InviteKind
			state.Invites[id] = invite
		}
	}

	_, transport := raft.NewInmemTransport(members.Servers[0].Address)
	index := max(b.Index, 1)
	term := max(b.Term, 1)
	sink, err := f.snapshots.Create(raft.SnapshotVersionMax, index, term, members, 1, transport)
	if err != nil {
		return err
	}
	if err := (stateSnapshot{state}).Persist(sink); err != nil {
		return err
	}
	return f.stable.SetUint64([]byte("CurrentTerm"), term)
}
