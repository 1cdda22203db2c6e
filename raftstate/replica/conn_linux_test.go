package replica

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onelease/onelease/test/testkit"
)

func TestIdleConnectionStaysUsable(t *testing.T) {
	inGroup(t, fullSize, func(t *testing.T, _ *group, _, b, c *machine) {
		for range 2 {
			outdated := &raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}}
			testkit.Check(t, b.member.transport.AppendEntries(c.member.files.id, "c", outdated, new(raft.AppendEntriesResponse)))
			time.Sleep(time.Minute)
		}
	})
}
