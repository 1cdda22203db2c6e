package raftstate

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/raftstate/ledger"
)

// HasState reports whether the directory has the state of a node. No Store may have it open. The
// errors are ErrLocked, ErrCorrupt and those of the file system.
func HasState(dir string) (bool, error) {
	if _, err := os.Stat(filepath.Join(dir, dbName)); errors.Is(err, fs.ErrNotExist) {
		snapshots, err := os.ReadDir(filepath.Join(dir, snapshotDir))
		if errors.Is(err, fs.ErrNotExist) {
			err = nil
		}
		return len(snapshots) > 0, err
	}
	f, err := (&Config{Dir: dir}).openRaw(hclog.NewNullLogger())
	if err != nil {
		return false, err
	}
	defer f.close()
	exists := false
	err = recoverFaults(dir, func() error {
		exists, err = raft.HasExistingState(f.logs, f.stable, f.snapshots)
		return err
	})
	return exists, err
}

// Recover replaces the members in the state of node id, for a cluster that has permanently lost its
// majority. All nodes must be stopped. Call it for each member with the same list, or for only one
// and add the others later with empty directories. Choose the node with the longest log: entries
// that it lacks are lost, and those that it has count as committed. The errors are ErrInvalid,
// ErrNoState, ErrNotMember and those of Open.
func Recover(dir, id string, members []Member) error {
	c := &Config{ID: id, Dir: dir}
	logger := newRaftLogger(slog.New(slog.DiscardHandler))
	if err := c.validate(); err != nil {
		return fmt.Errorf("recover %s: %w", dir, err)
	}
	if exists, err := HasState(dir); err != nil || !exists {
		if err == nil {
			err = fmt.Errorf("the directory %w; use the directory of a node that was a member", ErrNoState)
		}
		return fmt.Errorf("recover %s: %w", dir, err)
	}
	f, err := c.openFiles(logger)
	if err != nil {
		return fmt.Errorf("recover: %w", err)
	}
	err = c.recover(f, logger, members)
	return wrapError(errors.Join(err, f.close()), "recover %s", dir)
}

// ReadMembers returns the members in the state of node id, which must be stopped. The errors are
// those of Open.
func ReadMembers(dir, id string) ([]Member, error) {
	c := &Config{ID: id, Dir: dir}
	if exists, err := HasState(dir); err != nil || !exists {
		return nil, err
	}
	logger := hclog.NewNullLogger()
	f, err := c.openFiles(logger)
	if err != nil {
		return nil, err
	}
	defer f.close()
	_, transport := raft.NewInmemTransport("")
	stored, err := raft.GetConfiguration(c.raftConfig(logger), newReplica(c.maxVersion()), f.logs, f.stable, f.snapshots, transport)
	var members []Member
	for _, server := range stored.Servers {
		members = append(members, Member{
			ID:    string(server.ID),
			Addr:  string(server.Address),
			Voter: server.Suffrage == raft.Voter,
		})
	}
	return members, wrapError(err, "read the members in %s", dir)
}

// recover implements Recover for open files.
func (c *Config) recover(f *files, logger hclog.Logger, members []Member) error {
	if err := validMembers(members); err != nil {
		return err
	}
	self, ok := findMember(members, c.ID)
	if !ok {
		return fmt.Errorf("node %q is not among the members; name it, or recover on another: %w", c.ID, ledger.ErrInvalid)
	}
	exists, err := raft.HasExistingState(f.logs, f.stable, f.snapshots)
	if err == nil && !exists {
		err = fmt.Errorf("the directory %w: there is nothing to recover", ErrNoState)
	}
	if err != nil {
		return err
	}
	if err := c.checkIdentity(f.stable, true); err != nil {
		return err
	}
	_, transport := raft.NewInmemTransport(raft.ServerAddress(self.Addr))
	return raft.RecoverCluster(c.raftConfig(logger), newReplica(c.maxVersion()), f.logs, f.stable, f.snapshots,
		transport, raftConfiguration(members))
}

// peersFileName names a file that an operator can put into the directory instead of calling
// Recover, as with Consul and rqlite.
const peersFileName = "peers.json"

const peersExample = `[{"id":"balancer-1","address":"192.0.2.1:7650","non_voter":false}]`

type peersFileEntry struct {
	ID       string `json:"id"`
	Address  string `json:"address"`
	NonVoter bool   `json:"non_voter"`
}

// recoverFromPeers applies a peers.json once.
func (c *Config) recoverFromPeers(f *files, logger hclog.Logger) error {
	if c.InMemory {
		return nil
	}
	path := filepath.Join(c.Dir, peersFileName)
	members, err := readPeers(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = c.recover(f, logger, members)
	}
	if err != nil {
		return fmt.Errorf("%s: %w; correct it, or remove it; nothing was changed", path, err)
	}
	appliedPath := fmt.Sprintf("%s.applied-%d", path, time.Now().Unix())
	if err := os.Rename(path, appliedPath); err != nil {
		return fmt.Errorf("%s was applied, and must be removed before the next start: %w", path, err)
	}
	c.logger().Warn("membership replaced from peers.json", "members", len(members), "kept_as", appliedPath)
	return nil
}

// ReadPeers returns the members in the peers.json of a node's directory, which replace the current
// ones at the next Open. The error is fs.ErrNotExist if there is no such file.
func ReadPeers(dir string) ([]Member, error) {
	path := filepath.Join(dir, peersFileName)
	members, err := readPeers(path)
	return members, wrapError(err, "%s", path)
}

func readPeers(path string) ([]Member, error) {
	content, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	members, err := parsePeers(content)
	if err != nil {
		return nil, fmt.Errorf("%w; want a list such as %s", err, peersExample)
	}
	return members, nil
}

func parsePeers(content []byte) ([]Member, error) {
	text, err := userfile.TextOf(content)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ledger.ErrInvalid, err)
	}
	var peers []peersFileEntry
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&peers); err != nil {
		return nil, fmt.Errorf("%w: %w", ledger.ErrInvalid, userfile.ExplainJSON(err, text))
	}
	if _, err := decoder.Token(); !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("%w: trailing data after the list", ledger.ErrInvalid)
	}
	var members []Member
	for _, p := range peers {
		members = append(members, Member{ID: p.ID, Addr: p.Address, Voter: !p.NonVoter})
	}
	return members, validMembers(members)
}

func (c *Config) logger() *slog.Logger {
	if c.Logger == nil {
		return slog.Default()
	}
	return c.Logger
}
