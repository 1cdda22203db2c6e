package ledger

import (
	"fmt"

	"github.com/onelease/onelease/raftstate/statepb"
)

// A GroupState is a phase of a Group:
//
//	Dissolved --> Founding --> Formed --> Dissolved
//	                 ^___________/ a forced choice, also from Unknown
type GroupState uint32

// The states of a Group.
const (
	// Dissolved means that the chosen backend's directory is the live copy.
	Dissolved GroupState = iota
	// Founding means that the chosen backend makes the group of its files.
	Founding
	// Formed means that the group is the only authority, and that the choice follows its leader.
	Formed
	// Unknown means that a backend has the files of a later group than this state has recorded, so that none may serve.
	Unknown
)

// A Group is the latest Raft group that has replicated a Destination's data. The zero value is none.
type Group struct {
	// Number counts the Destination's groups, starting at 1. ID is random, since a restored state can repeat a number.
	Number, ID uint64
	State      GroupState
	// Service names the plugin whose data it has.
	Service string
	// Term is that of the chosen backend's lead, and Floor an index that the group has committed.
	Term, Floor uint64
	// Failing are the holders on which the service has failed in the present outage. Each has to give way.
	Failing []string
	// HasFailover means that the group has three voters.
	HasFailover bool
}

// IsActive reports whether the group decides which backend may serve.
func (g Group) IsActive() bool { return g.State != Dissolved }

func (g Group) toPB() *statepb.Group {
	if g.Number == 0 {
		return nil
	}
	return &statepb.Group{
		Number:      g.Number,
		Id:          g.ID,
		State:       uint32(g.State),
		Service:     g.Service,
		Term:        g.Term,
		Floor:       g.Floor,
		Failing:     g.Failing,
		HasFailover: g.HasFailover,
	}
}

func groupFromPB(pb *statepb.Group) Group {
	return Group{
		Number:      pb.GetNumber(),
		ID:          pb.GetId(),
		State:       GroupState(pb.GetState()),
		Service:     pb.GetService(),
		Term:        pb.GetTerm(),
		Floor:       pb.GetFloor(),
		Failing:     pb.GetFailing(),
		HasFailover: pb.GetHasFailover(),
	}
}

func validGroup(pb *statepb.Group) error {
	g := groupFromPB(pb)
	switch {
	case pb == nil:
		return nil
	case g.Number == 0 || g.State > Unknown:
		return fmt.Errorf("group %d has the state %d: %w", g.Number, g.State, ErrInvalid)
	}

	for _, name := range g.Failing {
		if err := ValidName("backend", name); err != nil {
			return err
		}
	}
	if g.IsActive() || g.Service != "" {
		return ValidName("service", g.Service)
	}
	return nil
}
