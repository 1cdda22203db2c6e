package ledger

import (
	"fmt"
	"maps"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate/statepb"
)

// Apply returns the state after cmd, which was committed in the given term. On error the state is
// unchanged. Apply is deterministic. Since every node must derive the same state from the same log,
// any change in its behaviour requires a new command version.
func (s *State) Apply(term uint64, cmd *statepb.Command) (*State, Result, error) {
	if err := Validate(cmd); err != nil {
		return s, Result{}, err
	}
	if len(cmd.GetScope()) > 0 {
		return s.applyScoped(term, cmd)
	}
	return s.apply(term, cmd)
}

// apply applies a valid command, ignoring its scope.
func (s *State) apply(term uint64, cmd *statepb.Command) (*State, Result, error) {
	next := s.clone(cmd.GetVersion())
	result := Result{Term: term}
	var err error
	switch op := cmd.GetOp().(type) {
	case *statepb.Command_PutFrontend:
		err = next.putFrontend(op.PutFrontend)
	case *statepb.Command_RemoveFrontend:
		err = next.removeFrontend(op.RemoveFrontend.GetName())
	case *statepb.Command_ReportPool:
		err = next.reportPool(op.ReportPool)
	case *statepb.Command_SetEpoch:
		err = next.setEpoch(op.SetEpoch)
	case *statepb.Command_Issue:
		err = next.issue(term, op.Issue)
		d := next.Destinations[i2p.Hash(op.Issue.GetDestinationHash())]
		result.Seq = d.LastSeq
		result.Published = d.LastPublished
	case *statepb.Command_SetBlock:
		err = next.setBlock(op.SetBlock)
	case *statepb.Command_PutPrivacy:
		err = next.putPrivacy(op.PutPrivacy)
	case *statepb.Command_PutChoice:
		err = next.putChoice(op.PutChoice)
	case *statepb.Command_PutDeployment:
		err = next.putDeployment(op.PutDeployment)
	case *statepb.Command_RewindDate:
		err = next.rewindDate(op.RewindDate)
	case *statepb.Command_AddDestination:
		err = next.addDestination(op.AddDestination)
	case *statepb.Command_RemoveDestination:
		err = next.removeDestination(i2p.Hash(op.RemoveDestination.GetDestinationHash()))
	case *statepb.Command_DrainBackend:
		err = next.drainBackend(op.DrainBackend.GetName(), op.DrainBackend.GetDrained())
	case *statepb.Command_PutNode:
		err = next.putNode(op.PutNode)
	case *statepb.Command_RemoveNode:
		removed := nodeFromPB(op.RemoveNode).NodeID
		next.keepNodes(func(id NodeID) bool { return id != removed })
	default:
		err = next.applyVersion2(cmd)
	}
	if err != nil {
		return s, Result{}, err
	}
	return next, result, nil
}

// applyVersion2 applies the operations of version 2.
func (s *State) applyVersion2(cmd *statepb.Command) error {
	switch op := cmd.GetOp().(type) {
	case *statepb.Command_SetGeneration:
		return s.setGeneration(op.SetGeneration.GetGeneration())
	case *statepb.Command_PutPolicy:
		return s.putPolicy(op.PutPolicy)
	case *statepb.Command_Delegate:
		return s.delegate(op.Delegate)
	case *statepb.Command_RemoveDelegation:
		return s.removeDelegation(op.RemoveDelegation)
	case *statepb.Command_PutInvite:
		return s.putInvite(op.PutInvite)
	case *statepb.Command_UseInvite:
		return s.useInvite(op.UseInvite)
	case *statepb.Command_RemoveInvite:
		return s.removeInvite(op.RemoveInvite.GetId())
	}
	return fmt.Errorf("command has no known operation: %w", ErrInvalid)
}

// clone returns a shallow copy of s, to be modified by a command of the given version.
func (s *State) clone(version uint32) *State {
	next := *s
	next.Version = max(s.Version, version)
	next.Frontends = maps.Clone(s.Frontends)
	next.Destinations = maps.Clone(s.Destinations)
	return &next
}

// The methods below modify Apply's new State before it is shared. They replace entries of its maps,
// but never modify the values that an entry refers to, which older States share.

func (s *State) putFrontend(cmd *statepb.PutFrontend) error {
	f, exists := s.Frontends[cmd.GetName()]
	hash := i2p.Hash(cmd.GetDestinationHash())
	if exists && f.Destination != hash {
		return fmt.Errorf("frontend %q belongs to Destination %v, not %v; remove it first: %w", f.Name, f.Destination, hash, ErrInvalid)
	}
	if !exists && len(s.Frontends) >= MaxFrontends {
		return fmt.Errorf("frontend %q: the limit of %d frontends is reached: %w", cmd.GetName(), MaxFrontends, ErrInvalid)
	}
	f.Name = cmd.GetName()
	f.Destination = hash
	f.Roles = rolesFromPB(cmd.GetRoles())
	s.Frontends[f.Name] = f
	return s.setDestination(hash, s.Destinations[hash])
}

func (s *State) removeFrontend(name string) error {
	f, err := s.frontend(name)
	if err != nil {
		return err
	}
	delete(s.Frontends, name)
	d := s.Destinations[f.Destination]
	d.Own = maps.Clone(d.Own)
	delete(d.Own, name)
	return s.setDestination(f.Destination, d)
}

func (s *State) reportPool(cmd *statepb.ReportPool) error {
	f, err := s.frontend(cmd.GetFrontend())
	if err != nil {
		return err
	}
	f.Pool = Pool{Up: cmd.GetUp(), Leases: leasesFromPB(cmd.GetLeases())}
	s.Frontends[f.Name] = f
	return nil
}

func (s *State) setEpoch(cmd *statepb.SetEpoch) error {
	hash := i2p.Hash(cmd.GetDestinationHash())
	d := s.Destinations[hash]
	if cmd.GetEpoch() <= d.Epoch {
		return fmt.Errorf("epoch %d of Destination %v is not later than the current epoch %d: %w", cmd.GetEpoch(), hash, d.Epoch, ErrStale)
	}
	d.Epoch = cmd.GetEpoch()
	d.EpochReason = cmd.GetReason()
	return s.setDestination(hash, d)
}

func (s *State) issue(term uint64, cmd *statepb.Issue) error {
	hash := i2p.Hash(cmd.GetDestinationHash())
	d := s.Destinations[hash]
	d.Own = maps.Clone(d.Own)
	for i, pb := range cmd.GetRecords() {
		r := recordFromPB(pb, term)
		if err := s.checkOwner(hash, r.Frontend); err != nil {
			return fmt.Errorf("issue record %d: %w", i, err)
		}
		if err := d.addRecord(r); err != nil {
			return fmt.Errorf("issue record %d of Destination %v: %w", i, hash, err)
		}
	}
	return s.setDestination(hash, d)
}

// checkOwner returns an error unless frontend is empty or belongs to the Destination.
func (s *State) checkOwner(hash i2p.Hash, frontend string) error {
	if frontend == "" {
		return nil
	}
	f, err := s.frontend(frontend)
	if err == nil && f.Destination != hash {
		err = fmt.Errorf("frontend %q belongs to Destination %v, not %v: %w", frontend, f.Destination, hash, ErrInvalid)
	}
	return err
}

// addRecord makes r the last record of d. d.Own must not be shared with another State.
func (d *Destination) addRecord(r Record) error {
	if r.Seq != d.LastSeq+1 || r.Published <= d.LastPublished || r.Term < d.LastTerm {
		return fmt.Errorf("seq %d, published %d, term %d do not follow the last issued, seq %d, published %d, term %d: %w",
			r.Seq, r.Published, r.Term, d.LastSeq, d.LastPublished, d.LastTerm, ErrStale)
	}
	d.LastSeq = r.Seq
	d.LastPublished = r.Published
	d.LastTerm = r.Term
	d.setRecord(r)
	return nil
}

// setRecord stores r as the last record of its kind and frontend.
func (d *Destination) setRecord(r Record) {
	if r.Frontend == "" {
		d.Merged = r
		return
	}
	if d.Own == nil {
		d.Own = map[string]Record{}
	}
	d.Own[r.Frontend] = r
}

func (s *State) frontend(name string) (Frontend, error) {
	f, ok := s.Frontends[name]
	if !ok {
		return f, fmt.Errorf("frontend %q: %w", name, ErrUnknownFrontend)
	}
	return f, nil
}

// setDestination stores a Destination. It fails if a new one would exceed MaxDestinations.
func (s *State) setDestination(hash i2p.Hash, d Destination) error {
	if _, known := s.Destinations[hash]; !known && len(s.Destinations) >= MaxDestinations {
		return fmt.Errorf("Destination %v: the limit of %d Destinations is reached: %w", hash, MaxDestinations, ErrInvalid)
	}
	s.Destinations[hash] = d
	return nil
}

// setGeneration begins a new generation. Terms may then restart, since the generation takes
// precedence over the term.
func (s *State) setGeneration(gen uint64) error {
	if gen <= s.Generation {
		return fmt.Errorf("generation %d is not later than the current generation %d: %w", gen, s.Generation, ErrStale)
	}
	s.Generation = gen
	for hash, d := range s.Destinations {
		d.LastTerm = 0
		s.Destinations[hash] = d
	}
	return nil
}

func (s *State) putPolicy(cmd *statepb.PutPolicy) error {
	hash := i2p.Hash(cmd.GetDestinationHash())
	d := s.Destinations[hash]
	p := policyFromPB(cmd.GetPolicy())
	d.Policy = &p
	return s.setDestination(hash, d)
}

func (s *State) delegate(cmd *statepb.Delegate) error {
	hash := i2p.Hash(cmd.GetDestinationHash())
	delegation := delegationFromPB(cmd.GetDelegation())
	d := s.Destinations[hash]
	if _, known := d.Delegations[delegation.Backend]; !known && s.delegationCount() >= s.maxDelegations() {
		return fmt.Errorf("delegation for backend %q: the limit of %d delegations is reached: %w",
			delegation.Backend, s.maxDelegations(), ErrInvalid)
	}
	d.Delegations = maps.Clone(d.Delegations)
	if d.Delegations == nil {
		d.Delegations = map[string]Delegation{}
	}
	d.Delegations[delegation.Backend] = delegation
	return s.setDestination(hash, d)
}

func (s *State) delegationCount() int {
	n := 0
	for _, d := range s.Destinations {
		n += len(d.Delegations)
	}
	return n
}

func (s *State) removeDelegation(cmd *statepb.RemoveDelegation) error {
	hash := i2p.Hash(cmd.GetDestinationHash())
	d, known := s.Destinations[hash]
	if !known {
		return nil
	}
	d.Delegations = maps.Clone(d.Delegations)
	delete(d.Delegations, cmd.GetBackend())
	return s.setDestination(hash, d)
}

func (s *State) putInvite(cmd *statepb.PutInvite) error {
	invite := inviteFromPB(cmd.GetInvite())
	invites := maps.Clone(s.Invites)
	maps.DeleteFunc(invites, func(_ string, i Invite) bool { return i.Expires < cmd.GetNowUnix() })
	existing, exists := invites[invite.ID]
	if exists && existing != invite {
		return fmt.Errorf("invite %q: another invite has the same ID: %w", invite.ID, ErrInvalid)
	}
	if !exists && len(invites) >= MaxInvites {
		return fmt.Errorf("invite %q: the limit of %d invites is reached: %w", invite.ID, MaxInvites, ErrInvalid)
	}
	if invites == nil {
		invites = map[string]Invite{}
	}
	invites[invite.ID] = invite
	s.Invites = invites
	return nil
}

func (s *State) useInvite(cmd *statepb.UseInvite) error {
	invite, known := s.Invites[cmd.GetId()]
	if known && cmd.GetNowUnix() > invite.Expires {
		return fmt.Errorf("invite %q: %w", cmd.GetId(), ErrInviteExpired)
	}
	return s.removeInvite(cmd.GetId())
}

func (s *State) removeInvite(id string) error {
	if _, known := s.Invites[id]; !known {
		return fmt.Errorf("invite %.80q: %w", id, ErrUnknownInvite)
	}
	s.Invites = maps.Clone(s.Invites)
	delete(s.Invites, id)
	return nil
}

// A restored state differs from its backup in five ways. It begins a new generation, so that
// frontends accept its LeaseSets although seq and term may restart. It reuses no number: LastSeq,
// LastPublished and Epoch are each the maximum of the values in the backup and in the replaced
// state. It has no invites, since an invite that was used after the backup would be valid again.
// It has the node list of the replaced state, since a restore starts and stops no node. And a
// Destination that is private in the replaced state keeps its Privacy, so that a restore neither
// publishes it nor admits a revoked client again. Likewise, it lifts no block.

// Restored returns the state that replaces current when the backup s is restored at time now.
func (s *State) Restored(current *State, now time.Time) *State {
	backup := s
	s = backup.clone(2)
	s.Version = max(s.Version, current.Version)
	s.Generation = max(uint64(max(now.UnixMilli(), 0)), current.Generation+1, backup.Generation+1)
	s.Invites = map[string]Invite{}
	for hash, d := range s.Destinations {
		s.Destinations[hash] = d.forNewGeneration(current.Destination(hash))
	}
	for hash, d := range current.Destinations {
		if _, ok := s.Destinations[hash]; !ok {
			s.Destinations[hash] = Destination{}.forNewGeneration(d)
		}
	}
	s.keepBlocks(current)
	for _, d := range current.Destinations {
		if d.Choice.Chosen != "" && !current.IsDrained(d.Choice.Chosen) { // an old drain would move the live copy
			_ = s.drainBackend(d.Choice.Chosen, false) // only a drain can fail
		}
	}
	s.Deployment = current.Deployment // the files of the backup's revision may be gone
	s.Nodes = current.Nodes
	s.keepNodes(s.hasDestinationOf)
	return s
}

// RestoredAlone is like Restored, for when the replaced state is lost. The dates of its last
// LeaseSets are then unknown, but not much later than now.
func (s *State) RestoredAlone(now time.Time) *State {
	s = s.Restored(New(), now)
	for hash, d := range s.Destinations {
		d.LastPublished = max(d.LastPublished, unix32(now))
		s.Destinations[hash] = d
	}
	return s
}

// forNewGeneration returns d as it is in a new generation, with its counters raised to at least
// those of last.
func (d Destination) forNewGeneration(last Destination) Destination {
	d.LastTerm = 0
	d.LastSeq = max(d.LastSeq, last.LastSeq)
	d.LastPublished = max(d.LastPublished, last.LastPublished)
	if last.Epoch > d.Epoch {
		d.Epoch = last.Epoch
		d.EpochReason = last.EpochReason
	}
	if last.Private() {
		d.Privacy = last.Privacy
	}
	if last.Choice.Revision != 0 { // a restore moves no application's data
		d.Choice = last.Choice
	}
	return d
}
