package ledger

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate/statepb"
)

// BlocksVersion is the first version with blocked visitors.
const BlocksVersion = 6

// MaxBlocks limits the blocked visitors of all Destinations together.
const MaxBlocks = 10_000

// Block returns the command that blocks a visitor of a Destination until a time, or for good if that is
// zero. It also drops the Destination's blocks that have expired at now.
func Block(destination, visitor i2p.Hash, until, now time.Time) *statepb.Command {
	return setBlock(&statepb.SetBlock{
		DestinationHash: destination[:],
		Block:           &statepb.Block{Visitor: visitor[:], UntilUnix: unix32(until)},
		NowUnix:         unix32(now),
	})
}

// Unblock is like Block, but removes the visitor's block if it has one.
func Unblock(destination, visitor i2p.Hash, now time.Time) *statepb.Command {
	return setBlock(&statepb.SetBlock{
		DestinationHash: destination[:],
		Block:           &statepb.Block{Visitor: visitor[:]},
		NowUnix:         unix32(now),
		Remove:          true,
	})
}

func setBlock(op *statepb.SetBlock) *statepb.Command {
	return &statepb.Command{Version: BlocksVersion, Op: &statepb.Command_SetBlock{SetBlock: op}}
}

func (s *State) setBlock(cmd *statepb.SetBlock) error {
	hash := i2p.Hash(cmd.GetDestinationHash())
	visitor := i2p.Hash(cmd.GetBlock().GetVisitor())
	d := s.Destinations[hash]
	blocks := map[i2p.Hash]time.Time{}
	for other, until := range d.Blocks {
		if other != visitor && (until.IsZero() || unix32(until) > cmd.GetNowUnix()) {
			blocks[other] = until
		}
	}
	if !cmd.GetRemove() {
		blocks[visitor] = blockEnd(cmd.GetBlock())
	}
	d.Blocks = nil
	if len(blocks) > 0 {
		d.Blocks = blocks
	}
	if err := s.setDestination(hash, d); err != nil {
		return err
	}
	return s.checkBlockCount()
}

// keepBlocks adds the blocks of the state that a restore replaces. If they and the backup's together exceed
// MaxBlocks, the backup's are dropped, since they have been lifted or have expired.
func (s *State) keepBlocks(current *State) {
	for hash, d := range s.Destinations {
		if kept := current.Destination(hash).Blocks; len(kept) > 0 {
			d.Blocks = maps.Collect(maps.All(d.Blocks))
			maps.Copy(d.Blocks, kept)
			s.Destinations[hash] = d
		}
	}
	if s.checkBlockCount() == nil {
		return
	}

	for hash, d := range s.Destinations {
		d.Blocks = current.Destination(hash).Blocks
		s.Destinations[hash] = d
	}
}

func (s *State) checkBlockCount() error {
	n := 0
	for _, d := range s.Destinations {
		n += len(d.Blocks)
	}
	if n > MaxBlocks {
		return fmt.Errorf("%d blocked visitors, the limit is %d: %w", n, MaxBlocks, ErrInvalid)
	}
	return nil
}

func blockEnd(pb *statepb.Block) time.Time {
	if pb.GetUntilUnix() == 0 {
		return time.Time{}
	}
	return time.Unix(int64(pb.GetUntilUnix()), 0)
}

func validBlock(version uint32, pb *statepb.Block) error {
	if version < BlocksVersion {
		return fmt.Errorf("blocked visitor in version %d, want version %d: %w", version, BlocksVersion, ErrInvalid)
	}
	return validHash("visitor", pb.GetVisitor())
}

func (d *Destination) blocksToPB() (all []*statepb.Block) {
	for _, visitor := range slices.SortedFunc(maps.Keys(d.Blocks), func(a, b i2p.Hash) int { return bytes.Compare(a[:], b[:]) }) {
		all = append(all, &statepb.Block{Visitor: visitor[:], UntilUnix: unix32(d.Blocks[visitor])})
	}
	return all
}

func (d *Destination) restoreBlocks(version uint32, all []*statepb.Block) error {
	if len(all) > MaxBlocks {
		return fmt.Errorf("%d blocked visitors, want at most %d: %w", len(all), MaxBlocks, ErrInvalid)
	}
	for _, pb := range all {
		if err := validBlock(version, pb); err != nil {
			return err
		}
		if d.Blocks == nil {
			d.Blocks = map[i2p.Hash]time.Time{}
		}
		d.Blocks[i2p.Hash(pb.GetVisitor())] = blockEnd(pb)
	}
	return nil
}
