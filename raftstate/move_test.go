package raftstate

import (
	"errors"
	"testing"
	"testing/synctest"
)

// TestMoveRefusesCopy starts a second node with a member's ID at another address.
func TestMoveRefusesCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		leader := c.nodes[0].store
		clone := &node{config: c.nodes[2].config, transport: c.nodes[2].transport}
		clone.transport.Advertise = nodeAddr(3)
		c.nodes = append(c.nodes, clone)
		if err := c.start(3); err != nil {
			t.Fatal(err)
		}
		for id, want := range map[string]error{nodeID(0): ErrDuplicate, nodeID(1): ErrNotMember, nodeID(2): ErrDuplicate, nodeID(7): ErrUnknownMember} {
			if err := leader.Move(t.Context(), id, nodeAddr(3)); !errors.Is(err, want) {
				t.Errorf("Move(%s) = %v, want %v", id, err, want)
			}
		}
		if err := leader.Move(t.Context(), nodeID(2), nodeAddr(8)); !errors.Is(err, ErrUnreachable) {
			t.Errorf("Move to an address without a node = %v, want ErrUnreachable", err)
		}
		if got := members(t, leader)[nodeID(2)].Addr; got != nodeAddr(2) {
			t.Errorf("address after the refusals = %s, want %s", got, nodeAddr(2))
		}
	})
}
