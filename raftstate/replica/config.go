package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onelease/onelease/internal/dircopy"
	"github.com/onelease/onelease/internal/hlog"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/raftstate/replica/cutfile"
)

var (
	// ErrDamaged means that a member's files are damaged or incomplete. If Open returns it, they never open again:
	// move them away, and Join. If a running member ends with it, let Open decide.
	ErrDamaged = cutfile.ErrDamaged
	// ErrForeign means that a directory belongs to another group or machine.
	ErrForeign = errors.New("the directory belongs to another member")
	// ErrBehind means that a member takes itself for the only voter, but lacks entries below the floor.
	ErrBehind = errors.New("the copy is older than the group's last report")
	// ErrNoSpace means that a write would use up the disk's reserve.
	ErrNoSpace = errors.New("too little free disk space")
	// ErrTooLarge means that a directory exceeds MaxBytes or MaxNames.
	ErrTooLarge = errors.New("the data exceeds 2 GiB or 50,000 names")
	// ErrNotLeader means that a member does not lead, or no longer does.
	ErrNotLeader = errors.New("this machine does not lead the group")
	// ErrNotCurrent means that another member is needed, but is unknown, does not answer, or has not caught up.
	ErrNotCurrent = errors.New("no current copy")
	// ErrClosed means that a Member or Holder has been closed.
	ErrClosed = errors.New("closed")
)

// Found refuses more than these. A group that outgrows them keeps working; see Cut.IsTooLarge.
const (
	MaxBytes = 2 << 30
	MaxNames = 50_000
)

// PartialSuffix follows the name of a member's directory while that is being created.
const PartialSuffix = ".new"

// Config describes one member. Only Open needs Listener and Dial.
type Config struct {
	// Dir holds the member's files, and nothing else. It must lie outside the replicated directory.
	Dir string
	// Group is the group's ID, which must never be reused, and Machine is this machine's name. Both have 1 to 64 characters
	// of a-z 0-9 . - _
	Group, Machine string

	// Listener accepts the connections of this group's other members, and Dial connects to one. Both must authenticate and
	// encrypt. The Member closes Listener, and so does a failed Open.
	Listener net.Listener
	Dial     func(ctx context.Context, machine string) (net.Conn, error)

	// Floor is the highest Status.Committed that the group is known to have reported. The member neither asks nor gives a
	// vote for a shorter log, so a machine that was restored from an image cannot bring back old data.
	Floor uint64
	// Logger defaults to slog.Default.
	Logger *slog.Logger

	// free replaces dircopy.Free.
	free func(dir string) (bytes int64, known bool)
}

func (c *Config) complete() error {
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	if c.free == nil {
		c.free = dircopy.Free
	}

	if c.Dir == "" {
		return fmt.Errorf("member of group %q: set Dir: %w", c.Group, ledger.ErrInvalid)
	}
	return errors.Join(ledger.ValidName("group (Group)", c.Group), ledger.ValidName("machine (Machine)", c.Machine))
}

// reserve is the space that a member leaves free, in bytes. Half of it is room to apply the entries that it has accepted.
const reserve = 2 * dircopy.ReserveBytes

// RoomFor returns the free space that Found needs for a directory of some size: a spool, the file, and the reserve.
func RoomFor(bytes int64) int64 { return bytes*9/4 + reserve }

// checkRoom returns ErrNoSpace unless size bytes fit above the reserve.
func (c *Config) checkRoom(dir string, size int64) error {
	if free, known := c.free(dir); known && free-size < reserve {
		return fmt.Errorf("%s needs %d MiB more: %w", dir, (reserve+size-free)>>20+1, ErrNoSpace)
	}
	return nil
}

// The sizes of the log, in entries of about cutfile.EntrySize.
const (
	entriesPerRequest = 16
	maxInFlight       = 128  // proposed, and not yet applied
	trailingEntries   = 1024 // kept for a member that is briefly away
	trimStep          = 256
)

func (c *Config) raftConfig(id raft.ServerID) *raft.Config {
	rc := raft.DefaultConfig()
	rc.LocalID = id
	rc.Logger = hlog.NewQuiet(c.Logger.With("component", "raft"), raft.ErrLogNotFound)
	rc.NoLegacyTelemetry = true
	rc.ShutdownOnRemove = false

	rc.HeartbeatTimeout = patience
	rc.ElectionTimeout = patience + time.Nanosecond // see campaign
	rc.LeaderLeaseTimeout = patience
	rc.CommitTimeout = raftstate.WAN().Commit

	rc.MaxAppendEntries = entriesPerRequest
	rc.BatchApplyCh = true

	// The file is its own snapshot, so taking one costs nothing, and only shortens the log.
	rc.NoSnapshotRestoreOnStart = true
	rc.SnapshotInterval = time.Second
	rc.SnapshotThreshold = trimStep
	rc.TrailingLogs = trailingEntries
	return rc
}
