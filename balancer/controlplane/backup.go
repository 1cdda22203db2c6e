package controlplane

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/balancer/sealedkeys"
	"github.com/onelease/onelease/cluster/accesslist"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/raftstate/statepb"
)

const (
	// chunkSize is the maximum size of a Chunk's data, in bytes.
	chunkSize = 64 << 10
	// maxBackup is an upper bound on the size of a backup, in bytes.
	maxBackup = ledger.MaxSnapshotSize + 4<<20
)

// Backup implements clusterpb.ClusterServer.
func (s service) Backup(_ *clusterpb.BackupRequest, stream grpc.ServerStreamingServer[clusterpb.Chunk]) error {
	n := s.node
	if err := n.requireLeader(stream.Context()); err != nil {
		return err
	}
	backup, err := n.backup(stream.Context())
	if err == nil {
		err = backup.Write(chunkWriter{stream.Send})
	}
	if err != nil {
		return grpcError(err)
	}
	n.cfg.Logger.Info("backup created", "index", backup.Index, "term", backup.Term)
	return nil
}

// backup returns the replicated state with the sealed keys of the CA and of all Destinations.
func (n *Node) backup(ctx context.Context) (*raftstate.Backup, error) {
	n.changeMu.Lock()
	defer n.changeMu.Unlock()
	var file bytes.Buffer
	if _, err := n.store.Backup(ctx, &file); err != nil {
		return nil, err
	}
	backup, err := raftstate.ReadBackup(&file)
	if err != nil {
		return nil, err
	}
	backup.Origin, err = n.origin()
	if err != nil {
		return nil, err
	}
	n.addAddresses(backup.State)
	backup.SealedKeys = map[i2p.Hash][]byte{}
	for _, hash := range backup.State.Added() {
		backup.SealedKeys[hash], err = n.keyDir.Read(hash)
		if err != nil {
			return nil, status.Errorf(codes.Unavailable, "Destination %s: %s", backup.State.Destination(hash).Name, n.missingKeysMessage())
		}
	}
	return backup, nil
}

// addAddresses adds the balancers' addresses to a backup's node list, for CheckLost. Raft has them elsewhere.
func (n *Node) addAddresses(state *ledger.State) {
	members, _ := n.store.Members() // none once the store is closed
	for _, m := range members {
		id := ledger.NodeID{Role: ledger.RoleBalancer, Name: m.ID}
		if entry, listed := state.Nodes[id]; listed && isWord(m.Addr) {
			entry.Address = m.Addr
			state.Nodes[id] = entry
		}
	}
}

// origin returns what a restore onto an empty disk needs from this balancer's directory. It reads
// the sealed files, so that a locked leader can make a complete backup too.
func (n *Node) origin() (origin *statepb.BackupOrigin, err error) {
	origin = &statepb.BackupOrigin{Destination: n.dest.Bytes(), FirstSite: n.info.FirstSite, Address: n.info.Address}
	if pki.HasSealed(n.cfg.Dir) {
		origin.Authority, err = pki.ReadAuthority(n.cfg.Dir)
	}
	if err == nil && HasKeys(n.cfg.Dir) {
		origin.SealedKeys, err = keystore.ReadSealed(filepath.Join(n.cfg.Dir, keysName))
	}
	if err == nil {
		origin.AccessLists, err = accesslist.Export(n.cfg.Dir)
	}
	return origin, err
}

// restore stores the backup's keys and replaces the state. It refuses to drop a Destination, since
// that would take a site down and delete its keys.
func (n *Node) restore(ctx context.Context, backup *raftstate.Backup) error {
	n.changeMu.Lock()
	defer n.changeMu.Unlock()
	if state := n.store.State(); backup.Cluster == n.info.Cluster { // otherwise Restore refuses it
		for _, hash := range state.Added() {
			if backup.State.Destination(hash).Name == "" {
				return status.Errorf(codes.FailedPrecondition, "Destination %s was added after the backup: remove it first, and add it again afterwards", state.Destination(hash).Name)
			}
		}
		for hash, sealed := range backup.SealedKeys {
			if err := n.storeKeys(hash, sealed); err != nil {
				return fmt.Errorf("restore keys: %w", err)
			}
		}
	}
	if err := n.store.Restore(ctx, backup, time.Now()); err != nil {
		return err
	}
	for _, d := range n.destinations() {
		d.restartWork()
	}
	n.reconcileLocked()
	return nil
}

// Restore implements clusterpb.ClusterServer.
func (s service) Restore(stream grpc.ClientStreamingServer[clusterpb.Chunk, clusterpb.RestoreReply]) error {
	n := s.node
	if err := n.requireLeader(stream.Context()); err != nil {
		return err
	}
	backup, err := raftstate.ReadBackup(&chunkReader{recv: stream.Recv})
	if err != nil {
		return status.Error(codes.InvalidArgument, err.Error())
	}
	marks := n.marks()
	if err := n.restore(stream.Context(), backup); err != nil {
		return grpcError(err)
	}
	if err := n.restoreMarks(stream.Context(), marks); err != nil {
		return status.Errorf(codes.Unavailable, "the backup was restored, but removed nodes are admitted again: remove them once more: %v", err)
	}
	generation := n.store.State().Generation
	n.cfg.Logger.Warn("backup restored", "created", backup.Created, "node", backup.Node, "generation", generation)
	return stream.SendAndClose(&clusterpb.RestoreReply{Generation: generation})
}

// marks returns the invitation entries that record removed nodes and deferred votes. A restore
// drops them along with all other invitations.
func (n *Node) marks() (marks []ledger.Invite) {
	for _, invite := range n.store.State().Invites {
		switch invite.Kind() {
		case ledger.KindRemoval, ledger.KindBan, ledger.KindDeferral:
			marks = append(marks, invite)
		}
	}
	return marks
}

func (n *Node) restoreMarks(ctx context.Context, marks []ledger.Invite) error {
	for _, mark := range marks {
		if _, err := n.store.Apply(ctx, ledger.PutInvite(mark, time.Now())); err != nil {
			return err
		}
	}
	return nil
}

// BackupTo writes the leader's state to w, and checks the result.
func (c *Conn) BackupTo(ctx context.Context, w io.Writer) (raftstate.BackupInfo, error) {
	var zero raftstate.BackupInfo
	stream, err := c.ClusterClient.Backup(ctx, &clusterpb.BackupRequest{})
	if err != nil {
		return zero, plainError(err)
	}
	var file bytes.Buffer
	backup, err := raftstate.ReadBackup(io.TeeReader(&chunkReader{recv: stream.Recv}, &file))
	if err != nil {
		return zero, err
	}
	_, err = w.Write(file.Bytes())
	return backup.BackupInfo, err
}

// RestoreFrom replaces the replicated state with a backup, and returns the new generation.
func (c *Conn) RestoreFrom(ctx context.Context, file []byte) (uint64, error) {
	stream, err := c.ClusterClient.Restore(ctx)
	if err != nil {
		return 0, plainError(err)
	}
	// If the balancer stops reading, CloseAndRecv returns the reason.
	if _, err := (chunkWriter{stream.Send}).Write(file); err != nil && !errors.Is(err, io.EOF) {
		return 0, plainError(err)
	}
	reply, err := stream.CloseAndRecv()
	return reply.GetGeneration(), plainError(err)
}

// A chunkWriter sends data in Chunks.
type chunkWriter struct {
	send func(*clusterpb.Chunk) error
}

func (w chunkWriter) Write(b []byte) (n int, err error) {
	for n < len(b) {
		end := min(n+chunkSize, len(b))
		if err := w.send(&clusterpb.Chunk{Data: b[n:end]}); err != nil {
			return n, err
		}
		n = end
	}
	return n, nil
}

// A chunkReader reads received Chunks.
type chunkReader struct {
	recv   func() (*clusterpb.Chunk, error)
	unread []byte
	total  int
}

func (r *chunkReader) Read(b []byte) (int, error) {
	for len(r.unread) == 0 {
		chunk, err := r.recv()
		if errors.Is(err, io.EOF) {
			return 0, io.EOF
		}
		if err != nil {
			return 0, plainError(err)
		}
		r.unread = chunk.GetData()
		r.total += len(r.unread)
		if r.total > maxBackup {
			return 0, fmt.Errorf("backup exceeds the maximum of %d bytes: %w", maxBackup, ErrInvalid)
		}
	}
	n := copy(b, r.unread)
	r.unread = r.unread[n:]
	return n, nil
}

// RestoreDir writes a backup to the directory of a stopped balancer without state, after the whole
// cluster was lost. The balancer then starts as a cluster of one. The errors are ErrInvalid and
// those of package raftstate.
func RestoreDir(dir string, backup *raftstate.Backup) error {
	info, err := readBalancer(dir)
	if err != nil {
		return err
	}
	if backup.Cluster != info.Cluster {
		return fmt.Errorf("backup belongs to cluster %s, but %s belongs to cluster %s: %w", backup.Cluster, dir, info.Cluster, ErrInvalid)
	}
	for hash, sealed := range backup.SealedKeys {
		if err := sealedkeys.DirOf(dir).Write(hash, sealed); err != nil {
			return fmt.Errorf("restore keys: %w", err)
		}
	}
	if err := raftstate.RestoreDir(filepath.Join(dir, stateName), info.Name, info.Address, backup); err != nil {
		return err
	}
	return nodedir.RecordState(dir)
}

// readBalancer reads the directory of a balancer.
func readBalancer(dir string) (nodedir.Info, error) {
	info, err := nodedir.Read(dir)
	if err == nil && info.Role != string(pki.Balancer) {
		err = fmt.Errorf("%s is the directory of a %s, want a balancer's: %w", dir, info.Role, ErrInvalid)
	}
	return info, err
}

// HasKeys reports whether the directory holds the first Destination's sealed keys.
func HasKeys(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, keysName))
	return err == nil
}

var (
	_ io.Writer = chunkWriter{}
	_ io.Reader = (*chunkReader)(nil)
)
