package ledger

import (
	"fmt"
	"maps"
	"slices"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate/statepb"
)

// A cluster's first Destination is implicit, and its frontends are State.Frontends. Each added
// Destination has a name and a frontend table of its own. InScope and State.Scoped present it as
// if it were the first, so that the same balancer code serves both.

// destinationsVersion is the first version with added Destinations.
const destinationsVersion = 4

// MaxAttachments limits the frontends of all added Destinations together and, from version 4 on,
// the delegations.
const MaxAttachments = 8192

// AddDestination returns the command that adds a Destination. It fails with ErrInvalid if the name
// or the Destination is in use. Frontends that are drained for the first Destination start out
// drained.
func AddDestination(destination i2p.Hash, name string) *statepb.Command {
	return &statepb.Command{
		Version: destinationsVersion,
		Op: &statepb.Command_AddDestination{
			AddDestination: &statepb.AddDestination{DestinationHash: destination[:], Name: name},
		},
	}
}

// RemoveDestination returns the command that removes an added Destination. Its counters remain, so
// that no number is reused if it is added again, and so do its Privacy and Choice, and from
// ChoiceVersion on its Blocks. It fails with ErrUnknownDestination.
func RemoveDestination(destination i2p.Hash) *statepb.Command {
	return &statepb.Command{
		Version: destinationsVersion,
		Op: &statepb.Command_RemoveDestination{
			RemoveDestination: &statepb.RemoveDestination{DestinationHash: destination[:]},
		},
	}
}

// InScope returns cmd scoped to an added Destination. The command fails with ErrUnknownDestination
// once the Destination has been removed, so that nothing is signed for it afterwards.
func InScope(destination i2p.Hash, cmd *statepb.Command) *statepb.Command {
	return &statepb.Command{Version: max(cmd.GetVersion(), destinationsVersion), Op: cmd.GetOp(), Scope: destination[:]}
}

// Scoped returns a view of s whose Frontends are those of an added Destination.
func (s *State) Scoped(destination i2p.Hash) *State {
	view := *s
	view.Frontends = s.Destinations[destination].Frontends
	if view.Frontends == nil {
		view.Frontends = map[string]Frontend{}
	}
	return &view
}

// Added returns the hashes of the added Destinations, sorted by name.
func (s *State) Added() []i2p.Hash {
	byName := map[string]i2p.Hash{}
	for hash, d := range s.Destinations {
		if d.Name != "" {
			byName[d.Name] = hash
		}
	}
	var hashes []i2p.Hash
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		hashes = append(hashes, byName[name])
	}
	return hashes
}

func (s *State) applyScoped(term uint64, cmd *statepb.Command) (*State, Result, error) {
	hash := i2p.Hash(cmd.GetScope())
	if s.Destinations[hash].Name == "" {
		return s, Result{}, fmt.Errorf("%v: %w", hash, ErrUnknownDestination)
	}
	next, result, err := s.Scoped(hash).apply(term, cmd)
	if err != nil {
		return s, Result{}, err
	}
	d := next.Destinations[hash]
	frontendAdded := len(next.Frontends) > len(d.Frontends)
	d.Frontends, next.Frontends = next.Frontends, s.Frontends
	next.Destinations[hash] = d
	if frontendAdded {
		if err := next.checkAttachments(); err != nil {
			return s, Result{}, err
		}
	}
	return next, result, nil
}

func (s *State) addDestination(cmd *statepb.AddDestination) error {
	hash := i2p.Hash(cmd.GetDestinationHash())
	for other, d := range s.Destinations {
		if d.Name != "" && (other == hash || d.Name == cmd.GetName()) {
			return fmt.Errorf("the cluster already serves %s as %q: %w", other.Base32(), d.Name, ErrInvalid)
		}
	}
	d := s.Destinations[hash]
	d.Name = cmd.GetName()
	d.Own = nil
	d.Frontends = map[string]Frontend{}
	for name, f := range s.Frontends {
		if f.Roles == (Roles{}) {
			d.Frontends[name] = Frontend{Name: name, Destination: hash}
		}
	}
	if err := s.setDestination(hash, d); err != nil {
		return err
	}
	return s.checkAttachments()
}

func (s *State) removeDestination(hash i2p.Hash) error {
	d := s.Destinations[hash]
	if d.Name == "" {
		return fmt.Errorf("%v: %w", hash, ErrUnknownDestination)
	}
	kept := Destination{
		LastSeq:       d.LastSeq,
		LastPublished: d.LastPublished,
		LastTerm:      d.LastTerm,
		Epoch:         d.Epoch,
		Privacy:       d.Privacy,
		Choice:        d.Choice,
	}
	if d.Choice.Exclusive() {
		kept.EpochReason = d.EpochReason // it names the owner, whose permit may still last
	}
	if s.Version >= ChoiceVersion {
		kept.Blocks = d.Blocks
	}
	s.Destinations[hash] = kept
	s.keepNodes(s.hasDestinationOf)
	return nil
}

func (s *State) checkAttachments() error {
	n := 0
	for _, d := range s.Destinations {
		n += len(d.Frontends)
	}
	if n > MaxAttachments {
		return fmt.Errorf("the added Destinations have %d frontends in total, the limit is %d: %w", n, MaxAttachments, ErrInvalid)
	}
	return nil
}

func (s *State) maxDelegations() int {
	if s.Version >= destinationsVersion {
		return MaxAttachments
	}
	return MaxDelegations
}

// validAddedDestination checks a reference to an added Destination.
func validAddedDestination(version uint32, hash []byte) error {
	if version < destinationsVersion {
		return fmt.Errorf("added Destination in version %d, want version %d: %w", version, destinationsVersion, ErrInvalid)
	}
	return validHash("Destination", hash)
}

// validScope checks that a scoped command concerns no other Destination.
func validScope(cmd *statepb.Command) error {
	scope := cmd.GetScope()
	if len(scope) == 0 {
		return nil
	}
	var target []byte
	switch op := cmd.GetOp().(type) {
	case *statepb.Command_RemoveFrontend, *statepb.Command_ReportPool:
		target = scope
	case *statepb.Command_PutFrontend:
		target = op.PutFrontend.GetDestinationHash()
	case *statepb.Command_SetEpoch:
		target = op.SetEpoch.GetDestinationHash()
	case *statepb.Command_Issue:
		target = op.Issue.GetDestinationHash()
	case *statepb.Command_RewindDate:
		target = op.RewindDate.GetDestinationHash()
	case *statepb.Command_PutPolicy:
		target = op.PutPolicy.GetDestinationHash()
	case *statepb.Command_PutPrivacy:
		target = op.PutPrivacy.GetDestinationHash()
	case *statepb.Command_Delegate:
		target = op.Delegate.GetDestinationHash()
	case *statepb.Command_RemoveDelegation:
		target = op.RemoveDelegation.GetDestinationHash()
	}
	if !slices.Equal(target, scope) {
		return fmt.Errorf("the command does not concern the Destination of its scope: %w", ErrInvalid)
	}
	return validAddedDestination(cmd.GetVersion(), scope)
}

// restoreAdded reads the name and frontends of an added Destination into d. It returns a State
// whose Frontends are those of the Destination.
func (s *State) restoreAdded(d *Destination, pb *statepb.Destination) (*State, error) {
	if pb.GetName() == "" && len(pb.GetFrontends()) == 0 {
		return s, nil
	}
	if err := validAddedDestination(s.Version, pb.GetHash()); err != nil {
		return nil, err
	}
	if err := ValidName("Destination", pb.GetName()); err != nil {
		return nil, err
	}
	scope := &State{Version: s.Version, Frontends: map[string]Frontend{}}
	for _, f := range pb.GetFrontends() {
		if err := scope.restoreFrontend(f); err != nil {
			return nil, err
		}
	}
	d.Name = pb.GetName()
	d.Frontends = scope.Frontends
	return scope, nil
}
