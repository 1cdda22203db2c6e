package raftstate

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/onelease/onelease/internal/hlog"
	"github.com/onelease/onelease/raftstate/ledger"
)

// Errors returned by membership changes.
var (
	// ErrUnknownMember means that the cluster has no node with that ID.
	ErrUnknownMember = errors.New("unknown member")
	// ErrQuorum means that the cluster would lose its majority.
	ErrQuorum = errors.New("no majority would be left")
	// ErrUnreachable means that the node does not respond. Start it, or wait, and try again.
	ErrUnreachable = errors.New("node does not answer")
	// ErrDuplicate means that two running nodes have the same ID, because a directory was copied.
	ErrDuplicate = errors.New("two nodes run with copies of one directory")
)

// Errors returned by Open and by the functions that work on a directory.
var (
	// ErrNotMember means that the directory or the node belongs to another node or cluster.
	ErrNotMember = errors.New("not a member of the cluster")
	// ErrBootstrapped means that there already is a state, and therefore a cluster.
	ErrBootstrapped = errors.New("has state already")
	// ErrNoState means that there is nothing to recover or to back up.
	ErrNoState = errors.New("has no state")
)

// Config configures a Store. ID is required, and one of Dir and InMemory.
type Config struct {
	// ID is the node's permanent name: 1 to 64 characters from a-z, 0-9, ".", "-" and "_".
	ID string
	// Dir holds raft.db and the snapshots, readable only by their owner. It is created if
	// necessary.
	Dir string
	// Root is a directory that contains Dir and the node's other files. If a write of this module hangs
	// anywhere in it, the node's disk counts as hung. Dir if empty.
	Root string
	// MustExist refuses a Dir in which no node has been opened or restored, with ErrNoState. Set it for every
	// start but the first: a node that has lost its files has forgotten its votes and what it has confirmed.
	MustExist bool
	// InMemory keeps the state in memory, for tests and temporary services.
	InMemory bool
	// Transport connects to the other nodes, and is normally a *Transport. Close closes it, and
	// after a failed Open it must not be used. Without one the node is a cluster of one.
	Transport raft.Transport
	// Cluster is the ID of the cluster; the Transport's if empty. A directory belongs to the
	// cluster with which it was first opened.
	Cluster string
	// Bootstrap creates a cluster of this node if it has no state; others can then be added.
	// Without it, a node without state waits for AddMember on the leader, or for BootstrapWith. A
	// node without a Transport always bootstraps.
	Bootstrap bool
	// MaxVersion limits the node, and so the cluster, to an older version of commands and
	// snapshots, so that an older program can still read the directory. ledger.Version if 0.
	MaxVersion uint32
	// AssumedVersion is the version that a member is taken to read until it has responded. With 0, such
	// a member keeps the State at its version.
	AssumedVersion uint32
	// Preset is the cluster's timing; LAN if zero.
	Preset Preset
	// Logger receives raft's errors, and the rest of its log at debug level; slog.Default if nil.
	Logger *slog.Logger

	// noSync skips fsync, for benchmarks.
	noSync bool
}

// Open starts a node with the state in its directory. Without a state, the node becomes a cluster
// of one or waits to be added: see Config.Bootstrap. Open does not wait for a leader. The errors
// are ErrInvalid, ErrVersion, ErrLocked, ErrCorrupt, ErrNoState, ErrNotMember and those of the file system.
func Open(c Config) (*Store, error) {
	if err := c.validate(); err != nil {
		return nil, err
	}
	logger := newRaftLogger(c.Logger)
	files, err := c.openFiles(logger)
	if err != nil {
		return nil, err
	}
	if err := c.recoverFromPeers(files, logger); err != nil {
		files.close()
		return nil, err
	}
	s, err := c.start(files, logger)
	if err != nil {
		files.close()
		return nil, err
	}
	return s, nil
}

func (c *Config) validate() error {
	if err := ledger.ValidName("node (ID)", c.ID); err != nil {
		return err
	}
	if (c.Dir != "") == c.InMemory {
		return fmt.Errorf("state of node %q: set a directory (Dir), or InMemory: %w", c.ID, ledger.ErrInvalid)
	}
	if c.MaxVersion > ledger.Version {
		return fmt.Errorf("node %q: MaxVersion %d, this program knows up to %d: %w", c.ID, c.MaxVersion, ledger.Version, ledger.ErrInvalid)
	}
	if err := validCluster(c.Cluster); err != nil {
		return err
	}
	if err := c.checkTransport(); err != nil {
		return err
	}
	if err := raft.ValidateConfig(c.raftConfig(nil)); err != nil {
		return fmt.Errorf("timing of node %q (Preset): %w: %w", c.ID, err, ledger.ErrInvalid)
	}
	return nil
}

// checkTransport checks that the Transport matches c, and defaults the cluster's ID to the
// Transport's.
func (c *Config) checkTransport() error {
	t, ok := c.Transport.(*Transport)
	if !ok {
		return nil
	}
	c.Cluster = cmp.Or(c.Cluster, t.stream.config.Cluster)
	tc := t.stream.config
	if tc.ID != c.ID || tc.Cluster != c.Cluster || tc.MaxVersion != c.maxVersion() {
		return fmt.Errorf("node %q of cluster %q at MaxVersion %d has a Transport of node %q, %q, %d; make them the same: %w",
			c.ID, c.Cluster, c.maxVersion(), tc.ID, tc.Cluster, tc.MaxVersion, ledger.ErrInvalid)
	}
	return nil
}

func (c *Config) maxVersion() uint32 { return cmp.Or(c.MaxVersion, ledger.Version) }

func (c *Config) raftConfig(logger hclog.Logger) *raft.Config {
	rc := raft.DefaultConfig()
	rc.LocalID = raft.ServerID(c.ID)
	rc.Logger = logger
	rc.NoLegacyTelemetry = true

	// A removed node becomes idle. Only Close shuts it down, in the right order.
	rc.ShutdownOnRemove = false

	// A snapshot is typically a few hundred KB, and a long log slows the start. The log entries
	// that are kept after a snapshot let a node catch up after downtime without receiving a
	// snapshot. They also make up for the last snapshot if that is damaged.
	rc.SnapshotThreshold = 1024
	rc.TrailingLogs = 4096

	c.Preset.configure(rc)
	return rc
}

func (c *Config) start(f *files, logger hclog.Logger) (*Store, error) {
	transport := c.Transport
	if transport == nil {
		_, transport = raft.NewInmemTransport(raft.ServerAddress(c.ID))
	}

	rc := c.raftConfig(logger)
	if err := c.initFiles(rc, f, transport); err != nil {
		return nil, fmt.Errorf("start node %q: %w", c.ID, err)
	}

	replica := newReplica(c.maxVersion())
	disk := &diskHealth{dir: c.Dir, root: cmp.Or(c.Root, c.Dir)}
	r, err := raft.NewRaft(rc, replica, watchedLog{f.logs, disk}, watchedTerms{f.stable, c.Dir}, f.snapshots, transport)
	if err != nil {
		return nil, fmt.Errorf("start node %q: %w", c.ID, err)
	}

	s := newStore(c, replica, r, f, disk)
	if err := c.checkMember(r.GetConfiguration().Configuration()); err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// initFiles assigns new files to this node, and bootstraps a cluster if configured to. It refuses
// the files of another node.
func (c *Config) initFiles(rc *raft.Config, f *files, transport raft.Transport) error {
	exists, err := raft.HasExistingState(f.logs, f.stable, f.snapshots)
	if err != nil {
		return err
	}
	if err := c.checkIdentity(f.stable, exists); err != nil || exists || !c.bootstraps() {
		return err
	}
	self := raft.Server{ID: rc.LocalID, Address: transport.LocalAddr()}
	return raft.BootstrapCluster(rc, f.logs, f.stable, f.snapshots, transport,
		raft.Configuration{Servers: []raft.Server{self}})
}

func (c *Config) bootstraps() bool { return c.Bootstrap || c.Transport == nil }

// Keys in the stable store, in addition to raft's own.
var (
	keyNode    = []byte("OneleaseNode")
	keyCluster = []byte("OneleaseCluster")
)

// checkIdentity compares the node and cluster IDs with those in the stable store, and stores any
// that are missing.
func (c *Config) checkIdentity(stable raft.StableStore, hasState bool) error {
	for _, name := range []struct {
		kind string
		key  []byte
		want string
	}{{"node", keyNode, c.ID}, {"cluster", keyCluster, c.Cluster}} {
		stored, _ := stable.Get(name.key) // an error or an empty result if there is none
		switch {
		case name.want == "" || string(stored) == name.want:
		case hasState && len(stored) > 0:
			return fmt.Errorf("%s is the state of %s %q, not %q; use that ID or another directory: %w",
				c.Dir, name.kind, stored, name.want, ErrNotMember)
		default:
			if err := stable.Set(name.key, []byte(name.want)); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkMember refuses a directory with which this node could only wait forever. In a larger
// cluster, the node may have been removed or may still be added, as Members shows.
func (c *Config) checkMember(cluster raft.Configuration) error {
	if len(cluster.Servers) == 0 && c.bootstraps() {
		if c.MustExist {
			return fmt.Errorf("%s has lost its log or its snapshots: %w", c.Dir, ledger.ErrCorrupt)
		}
		return fmt.Errorf("%s: the first start was interrupted, and %s has no state; remove only that file: %w", c.Dir, ledger.RaftFile, ledger.ErrCorrupt)
	}
	if c.Transport != nil || isMember(cluster, c.ID) {
		return nil
	}
	return fmt.Errorf("%s is the state of %q, not of node %q; use that ID or another directory: %w",
		c.Dir, cluster.Servers[0].ID, c.ID, ErrNotMember)
}

func isMember(cluster raft.Configuration, id string) bool {
	return slices.ContainsFunc(cluster.Servers, func(s raft.Server) bool { return s.ID == raft.ServerID(id) })
}

// newRaftLogger returns a logger for raft that writes to l. Raft warns of each election, even the first, and
// of each new member. It reports a member that is down as an error, several times a second.
// A missing log entry is how it finds that a new member needs a snapshot.
func newRaftLogger(l *slog.Logger) hclog.Logger {
	return hlog.NewQuiet(cmp.Or(l, slog.Default()).With("component", "raft"), raft.ErrLogNotFound)
}
