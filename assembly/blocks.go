package assembly

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/onelease/onelease/cluster/visitors"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/admission"
	"github.com/onelease/onelease/internal/atomicfile"
)

// blocksFile holds a line for each blocked visitor: its b32 address, and the end of its block if there is
// one. In the directory of a Cluster's backend it is a copy of the leader's list, so that the blocks hold
// from the backend's start.
const blocksFile = "blocked"

// blocksCopy is the last blocksFile that was written or opened. It replaces one that is missing or has no content at all.
const blocksCopy = "blocked.copy"

var errClusterBlocks = fmt.Errorf("%w: only a cluster's operator can change its blocks: run onelease block with the --dir of a machine, a balancer or an operator", ErrConfig)

// blockList holds the blocked visitors of a Site. Its lock is acquired before Site.mu.
type blockList struct {
	path      string        // empty if the Site has no directory
	confirmed chan struct{} // closed when a Cluster's backend has a leader's blocks

	mu     sync.Mutex
	blocks admission.Blocks
}

// ReadBlocks returns the blocks that are stored in a site's directory.
func ReadBlocks(dir string) (admission.Blocks, error) {
	path := filepath.Join(dir, blocksFile)
	if isLost(path) {
		path = filepath.Join(dir, blocksCopy)
	}
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	blocks := admission.Blocks{}
	for i, line := range strings.Split(string(text), "\n") {
		address, end, limited := strings.Cut(strings.TrimSpace(line), " ")
		if address == "" {
			continue
		}
		visitor, err := admission.ParseVisitor(address)
		var until time.Time
		if err == nil && limited {
			until, err = time.Parse(time.RFC3339, end)
		}
		if err != nil {
			return nil, fmt.Errorf("%s:%d: %w: correct the line, or delete the file to return to the last blocks that Onelease has stored", path, i+1, err)
		}
		blocks[visitor] = until
	}
	return blocks, nil
}

// isLost reports whether a blocksFile is missing or empty. WriteBlocks never leaves it so.
func isLost(path string) bool {
	info, err := os.Stat(path)
	if err != nil {
		return errors.Is(err, fs.ErrNotExist)
	}
	return info.Size() == 0
}

func (l *blockList) save(blocks admission.Blocks) error {
	if l.path == "" {
		return nil
	}
	return WriteBlocks(filepath.Dir(l.path), blocks)
}

// WriteBlocks replaces the blocks that are stored in a site's directory.
func WriteBlocks(dir string, blocks admission.Blocks) error {
	var lines []string
	for visitor, until := range blocks {
		line := visitor.Base32()
		if !until.IsZero() {
			line += " " + until.UTC().Format(time.RFC3339)
		}
		lines = append(lines, line)
	}
	slices.Sort(lines)
	content := []byte(strings.Join(lines, "\n") + "\n")
	if err := atomicfile.Replace(filepath.Join(dir, blocksFile), content, 0o600); err != nil {
		return err
	}
	_ = atomicfile.Replace(filepath.Join(dir, blocksCopy), content, 0o600) // the blocks are stored, and the next start tries again
	return nil
}

// openBlocks reads the stored blocks, which startBackend applies.
func (s *Site) openBlocks() (err error) {
	dir := s.spec.Dir
	if s.spec.Cluster != nil {
		dir = s.spec.Cluster.Dir
	}
	if dir == "" {
		return nil
	}
	s.blocked.path = filepath.Join(dir, blocksFile)
	s.blocked.blocks, err = ReadBlocks(dir)
	s.blockSessions(s.blocked.blocks)
	if err != nil && s.spec.Cluster != nil {
		s.log.Warn("cannot read blocked visitors; waiting for the leader's list", "err", err)
		return nil
	}
	if err != nil || s.blocked.blocks == nil {
		return err
	}

	if isLost(s.blocked.path) && len(s.blocked.blocks) > 0 {
		s.log.Warn("file of blocked visitors is missing or empty; using its copy", "file", s.blocked.path, "blocks", len(s.blocked.blocks))
	}
	if err := s.blocked.save(s.blocked.blocks); err != nil { // an operator may have changed it
		s.log.Warn("cannot store blocked visitors again", "err", err)
	}
	return nil
}

// Blocked returns the blocked visitors.
func (s *Site) Blocked() map[i2p.Hash]time.Time { return s.storedBlocks().Current() }

// storedBlocks returns the blocks, including those that have expired since the last change.
func (s *Site) storedBlocks() admission.Blocks {
	s.blocked.mu.Lock()
	defer s.blocked.mu.Unlock()
	return s.blocked.blocks
}

// Block blocks a visitor for a time, or for good if that is 0.
func (s *Site) Block(visitor i2p.Hash, d time.Duration) error {
	if err := admission.CheckBlockTime(d); err != nil {
		return fmt.Errorf("%w: %w", ErrConfig, err)
	}
	return s.changeBlocks(func(blocks admission.Blocks) error {
		blocks[visitor] = time.Time{}
		if d > 0 {
			blocks[visitor] = time.Now().Add(d)
		}
		return nil
	})
}

// Unblock ends a visitor's block.
func (s *Site) Unblock(visitor i2p.Hash) error {
	return s.changeBlocks(func(blocks admission.Blocks) error {
		if !blocks.Has(visitor) {
			return admission.ErrNotBlocked
		}
		delete(blocks, visitor)
		return nil
	})
}

// changeBlocks stores and applies a change to the blocks, or else changes nothing.
func (s *Site) changeBlocks(change func(admission.Blocks) error) error {
	if s.member != nil {
		return errClusterBlocks
	}
	s.blocked.mu.Lock()
	defer s.blocked.mu.Unlock()
	next := s.blocked.blocks.Current()
	if err := change(next); err != nil {
		return err
	}
	if err := s.blocked.save(next); err != nil {
		return fmt.Errorf("store blocked visitors: %w", err)
	}
	s.applyBlocksLocked(next)
	return nil
}

func (s *Site) applyBlocksLocked(blocks admission.Blocks) {
	s.blocked.blocks = blocks
	s.blockSessions(blocks) // first, because the reset of a stream can carry a LeaseSet
	s.mu.Lock()
	workers := maps.Clone(s.workers)
	s.mu.Unlock()
	for _, w := range workers {
		w.host.SetBlocked(blocks)
	}
}

// blockSessions passes the blocks to the encrypted sessions, unless stock routers hold those.
func (s *Site) blockSessions(blocks admission.Blocks) {
	if own, ok := s.path.(*oneleasePath); ok {
		own.endpoint.SetBlocked(blocks)
	}
}

// serveVisitors lets an operator list and block the visitors of a Cluster's backend through the leader.
func (s *Site) serveVisitors() error {
	if s.member == nil {
		return nil
	}
	search := s.orderSearch()
	s.upkeep.Go(func() {
		if own, ok := s.path.(*oneleasePath); ok {
			search.First = own.cluster.awaitLeader(s.upkeep.ctx) // awaitBlocks must not wait for a second search
		}
		visitors.Serve(s.upkeep.ctx, search, visitors.Backend{
			Blocks:    s.storedBlocks,
			SetBlocks: s.receiveBlocks,
			Confirmed: s.blocked.confirmed,
			Busiest:   s.host.Visitors,
		})
	})
	return nil
}

// blocksTimeout is how long a backend waits for the blocks of a leader that it has heard. Its stored blocks apply after that.
const blocksTimeout = 3 * time.Second

// awaitBlocks delays a backend's first visitors until it has the blocks that were added while it was down.
func (s *Site) awaitBlocks(ctx context.Context) {
	select {
	case <-s.blocked.confirmed:
	case <-time.After(blocksTimeout):
	case <-ctx.Done():
	}
}

func (s *Site) receiveBlocks(blocks admission.Blocks) {
	s.blocked.mu.Lock()
	s.applyBlocksLocked(blocks)
	s.blocked.mu.Unlock()
	if err := s.blocked.save(blocks); err != nil { // without the lock, since the disk may stall
		s.log.Warn("cannot store blocked visitors; after a restart they need the leader", "err", err)
	}
}
