package replica

import (
	"time"

	"github.com/hashicorp/raft"

	"github.com/onelease/onelease/raftstate/replica/cutfile"
)

// A Status is one member's view of its group.
type Status struct {
	// Leader is a machine, or empty if none is known.
	Leader string
	Term   uint64
	// Committed is an index that the group has committed. It becomes Config.Floor.
	Committed uint64
	// Members is empty until a new member has received its copy.
	Members []MemberStatus
	// Cut is the last one that this member has applied.
	Cut Cut
}

// A MemberStatus describes a member of the group.
type MemberStatus struct {
	Machine string
	IsVoter bool
	// IsCurrent means that it answers, and lacks at most the entries in flight. Only the leader knows that.
	IsCurrent bool
}

// A Cut describes the data at one moment.
type Cut struct {
	// Time is by the holder's clock. It is zero if there is no cut yet.
	Time time.Time
	// Label is that of Found or Holder.Resume.
	Label string
	// Bytes counts whole blocks, without holes.
	Bytes, Names uint64
}

// IsTooLarge reports whether the data has outgrown MaxBytes or MaxNames.
func (c Cut) IsTooLarge() bool { return c.Bytes > MaxBytes || c.Names > MaxNames }

func cutOf(head cutfile.Head) Cut {
	if head.Cuts == 0 {
		return Cut{}
	}
	return Cut{Time: time.Unix(0, head.Time), Label: head.Label, Bytes: head.Blocks * cutfile.BlockSize, Names: head.Names}
}

// Status does not wait for the disk or the network.
func (m *Member) Status() Status {
	head := m.files.tree.Head()
	leader, _ := m.raft.LeaderWithID()
	status := Status{Leader: string(leader), Term: m.raft.CurrentTerm(), Committed: head.Index, Cut: cutOf(head)}

	isLeader := m.raft.State() == raft.Leader
	for _, s := range m.servers() {
		status.Members = append(status.Members, MemberStatus{
			Machine:   string(s.Address),
			IsVoter:   isVoter(s),
			IsCurrent: isLeader && m.isCurrent(s),
		})
	}
	return status
}
