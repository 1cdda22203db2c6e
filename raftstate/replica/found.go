package replica

import (
	"context"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/onelease/onelease/raftstate/replica/changes"
	"github.com/onelease/onelease/raftstate/replica/cutfile"
)

// Join makes the files of a member with a new ID and no data. Once it is open, the leader's SetMembers can add it.
// It fails with fs.ErrExist if c.Dir exists.
func Join(c Config) error {
	if err := c.complete(); err != nil {
		return err
	}
	return createFiles(&c, func(*files) error { return nil })
}

// Found makes the files of a new group's only voter. Its first cut has the label, and the content of the directory data,
// which no process may use meanwhile. c.Dir appears whole or not at all, so Found can be repeated after any interruption.
// Its errors include fs.ErrExist, ErrTooLarge and ErrNoSpace.
func Found(ctx context.Context, c Config, data, label string) error {
	if err := c.complete(); err != nil {
		return err
	}

	err := createFiles(&c, func(f *files) error {
		founder := founder{ctx: ctx, config: &c, files: f}
		return founder.found(data, label)
	})
	if err != nil {
		return fmt.Errorf("replicate %s: %w", data, err)
	}
	return nil
}

// A founder writes the first cut directly into the tree, as if a log had led to it.
type founder struct {
	ctx    context.Context
	config *Config
	files  *files

	size    Cut
	index   uint64
	pending []cutfile.Record
}

const foundingTerm = 1

func (f *founder) found(data, label string) error {
	tracker, err := changes.Watch(data, f.files.tree)
	if err != nil {
		return err
	}
	defer tracker.Close()

	spool := newSpool(f.files, f.config)
	defer spool.close()
	_, err = tracker.Cut(func(op cutfile.Op) error {
		if err := f.count(op); err != nil {
			return err
		}
		return spool.encoder.Add(op)
	})
	if err != nil {
		return err
	}

	if err := spool.finish(label, func(entry []byte) error { return f.add(cutfile.Record{Entry: entry}) }); err != nil {
		return err
	}

	// This is never the first record, so other members need a snapshot, and never get the log's placeholder.
	self := raft.Server{ID: f.files.id, Address: raft.ServerAddress(f.config.Machine)}
	if err := f.add(cutfile.Record{Members: raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{self}})}); err != nil {
		return err
	}
	if err := f.flush(); err != nil {
		return err
	}
	return f.files.log.setNumber(keyTerm, foundingTerm)
}

func (f *founder) count(op cutfile.Op) error {
	switch op.(type) {
	case cutfile.PutName:
		f.size.Names++
	case cutfile.PutBlock:
		f.size.Bytes += cutfile.BlockSize
	}

	if f.size.IsTooLarge() {
		return ErrTooLarge
	}
	return f.ctx.Err()
}

func (f *founder) add(record cutfile.Record) error {
	f.index++
	record.Position = cutfile.Position{Index: f.index, Term: foundingTerm}
	f.pending = append(f.pending, record)
	if len(f.pending) < maxInFlight {
		return f.ctx.Err()
	}
	return f.flush()
}

func (f *founder) flush() error {
	if err := f.config.checkRoom(f.files.dir, 0); err != nil {
		return err
	}
	records := f.pending
	f.pending = nil
	return f.files.tree.Apply(records)
}
