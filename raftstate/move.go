package raftstate

import (
	"context"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/onelease/onelease/raftstate/ledger"
)

// Move changes the address of a member, which keeps its state and its vote. The member must be
// running at the new address. The errors are ErrUnknownMember, ErrUnreachable, ErrNotMember for a
// node with another ID, and ErrDuplicate if another node with that ID runs at the old address.
func (s *Store) Move(ctx context.Context, id, addr string) error {
	m, err := s.member(id)
	if err != nil || m.Addr == addr {
		return wrapError(err, "move member %q", id)
	}
	if err := s.checkMove(ctx, m, addr); err != nil {
		return fmt.Errorf("move member %q to %s: %w", id, addr, err)
	}
	return wrapError(s.changeMembership(ctx, func() raft.IndexFuture {
		return s.raft.AddNonvoter(raft.ServerID(id), raft.ServerAddress(addr), 0, 0) // a voter keeps its vote
	}), "move member %q to %s", id, addr)
}

func (s *Store) checkMove(ctx context.Context, m Member, addr string) error {
	if err := validAddr(addr); err != nil {
		return err
	}
	if other := memberAt(s.servers(), addr); other != "" {
		return fmt.Errorf("the address belongs to member %q; move or remove that one first: %w", other, ledger.ErrInvalid)
	}
	if s.transport == nil {
		return nil
	}
	if m.Self {
		if addr != s.transport.stream.config.Advertise {
			return fmt.Errorf("the member leads at %s: %w", m.Addr, ErrDuplicate)
		}
		return nil
	}
	moved, err := s.helloFrom(ctx, addr)
	switch {
	case errors.Is(err, ErrNotMember):
		return err
	case err != nil:
		return fmt.Errorf("%w: %w", ErrUnreachable, err)
	case moved.ID != m.ID:
		return fmt.Errorf("the node at that address is %q: %w", moved.ID, ErrNotMember)
	}
	// Both addresses may lead to the same node, as when a name replaces a number.
	if old, err := s.helloFrom(ctx, m.Addr); err == nil && old.ID == m.ID && old.Instance != moved.Instance {
		return fmt.Errorf("the member is running at %s: %w", m.Addr, ErrDuplicate)
	}
	return nil
}

// helloFrom returns the hello of the node at addr.
func (s *Store) helloFrom(ctx context.Context, addr string) (hello, error) {
	conn, peer, err := s.transport.stream.connect(ctx, addr)
	if err == nil {
		conn.Close()
	}
	return peer, err
}
