package ledger

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate/statepb"
)

// MaxSnapshotSize is an upper bound on the encoded size of a State within its limits, in bytes.
const MaxSnapshotSize = 16 << 20

// Encode returns s encoded as a statepb.Snapshot. The encoding is identical on every node.
func (s *State) Encode() ([]byte, error) {
	return proto.MarshalOptions{Deterministic: true}.Marshal(s.ToPB())
}

// ToPB returns s as a protobuf message. For a State of version 1, it sets no fields of later
// versions.
func (s *State) ToPB() *statepb.Snapshot {
	pb := &statepb.Snapshot{Version: s.Version, Generation: s.Generation, Nodes: s.nodesToPB()}
	pb.DrainedBackends = s.DrainedBackends
	pb.Deployment = s.Deployment.toPB()
	for _, name := range slices.Sorted(maps.Keys(s.Frontends)) {
		pb.Frontends = append(pb.Frontends, frontendToPB(s.Frontends[name]))
	}
	byHash := func(a, b i2p.Hash) int { return bytes.Compare(a[:], b[:]) }
	for _, hash := range slices.SortedFunc(maps.Keys(s.Destinations), byHash) {
		pb.Destinations = append(pb.Destinations, destinationToPB(hash, s.Destinations[hash]))
	}
	for _, id := range slices.Sorted(maps.Keys(s.Invites)) {
		pb.Invites = append(pb.Invites, inviteToPB(s.Invites[id]))
	}
	return pb
}

func frontendToPB(f Frontend) *statepb.Frontend {
	return &statepb.Frontend{
		Name:            f.Name,
		DestinationHash: f.Destination[:],
		Roles:           rolesToPB(f.Roles),
		Up:              f.Pool.Up,
		Leases:          leasesToPB(f.Pool.Leases),
	}
}

func destinationToPB(hash i2p.Hash, d Destination) *statepb.Destination {
	pb := &statepb.Destination{
		Hash:              hash[:],
		LastSeq:           d.LastSeq,
		LastPublishedUnix: d.LastPublished,
		LastTerm:          d.LastTerm,
		Epoch:             d.Epoch,
		EpochReason:       d.EpochReason,
		Name:              d.Name,
		Blocks:            d.blocksToPB(),
		Privacy:           d.Privacy.toPB(),
		Choice:            d.Choice.toPB(),
	}
	for _, name := range slices.Sorted(maps.Keys(d.Frontends)) {
		pb.Frontends = append(pb.Frontends, frontendToPB(d.Frontends[name]))
	}
	if d.Merged.Seq != 0 {
		pb.Records = append(pb.Records, issuedToPB(d.Merged))
	}
	for _, name := range slices.Sorted(maps.Keys(d.Own)) {
		pb.Records = append(pb.Records, issuedToPB(d.Own[name]))
	}
	if d.Policy != nil {
		pb.Policy = policyToPB(*d.Policy)
	}
	for _, name := range slices.Sorted(maps.Keys(d.Delegations)) {
		pb.Delegations = append(pb.Delegations, delegationToPB(d.Delegations[name]))
	}
	return pb
}

func issuedToPB(r Record) *statepb.IssuedRecord {
	return &statepb.IssuedRecord{Record: recordToPB(r), Term: r.Term}
}

// Read reads an encoded State. Its errors come from r or wrap ErrInvalid.
func Read(r io.Reader) (*State, error) {
	b, err := io.ReadAll(io.LimitReader(r, MaxSnapshotSize+1))
	if err != nil {
		return nil, fmt.Errorf("read snapshot: %w", err)
	}
	if len(b) > MaxSnapshotSize {
		return nil, fmt.Errorf("snapshot exceeds %d bytes: %w", MaxSnapshotSize, ErrInvalid)
	}
	s, err := Decode(b)
	if err != nil {
		return nil, fmt.Errorf("decode snapshot: %w", err)
	}
	return s, nil
}

// Decode parses an encoded State, and checks it by the same rules as commands.
func Decode(b []byte) (*State, error) {
	pb := new(statepb.Snapshot)
	if err := proto.Unmarshal(b, pb); err != nil {
		return nil, fmt.Errorf("%w: %w", err, ErrInvalid)
	}
	return FromPB(pb)
}

// FromPB is like Decode, but takes a parsed message.
func FromPB(pb *statepb.Snapshot) (*State, error) {
	if v := pb.GetVersion(); v < 1 || v > Version {
		return nil, fmt.Errorf("snapshot has version %d, but this program supports 1 to %d: %w", v, Version, ErrVersion)
	}
	if pb.GetVersion() < 2 && hasVersion2(pb) {
		return nil, fmt.Errorf("version 1 snapshot has fields of version 2: %w", ErrInvalid)
	}
	if f, d := len(pb.GetFrontends()), len(pb.GetDestinations()); f > MaxFrontends || d > MaxDestinations {
		return nil, fmt.Errorf("snapshot has %d frontends and %d Destinations, want at most %d and %d: %w", f, d, MaxFrontends, MaxDestinations, ErrInvalid)
	}
	s := New()
	s.Version = pb.GetVersion()
	s.Generation = pb.GetGeneration()
	for _, f := range pb.GetFrontends() {
		if err := s.restoreFrontend(f); err != nil {
			return nil, err
		}
	}
	for _, d := range pb.GetDestinations() {
		if err := s.restoreDestination(d); err != nil {
			return nil, err
		}
	}
	if err := s.restoreDrains(pb.GetDrainedBackends()); err != nil {
		return nil, err
	}
	if err := s.restoreInvites(pb.GetInvites()); err != nil {
		return nil, err
	}
	if err := s.restoreNodes(pb.GetNodes()); err != nil {
		return nil, err
	}
	if err := s.restoreDeployment(pb.GetDeployment()); err != nil {
		return nil, err
	}
	return s, nil
}

func (s *State) restoreFrontend(pb *statepb.Frontend) error {
	if err := ValidName("frontend", pb.GetName()); err != nil {
		return err
	}
	if err := validHash("Destination", pb.GetDestinationHash()); err != nil {
		return err
	}
	if err := validRoles(s.Version, pb.GetRoles()); err != nil {
		return err
	}
	if err := validLeases(pb.GetLeases()); err != nil {
		return err
	}
	s.Frontends[pb.GetName()] = Frontend{
		Name:        pb.GetName(),
		Destination: i2p.Hash(pb.GetDestinationHash()),
		Roles:       rolesFromPB(pb.GetRoles()),
		Pool:        Pool{Up: pb.GetUp(), Leases: leasesFromPB(pb.GetLeases())},
	}
	return nil
}

func (s *State) restoreDestination(pb *statepb.Destination) error {
	if err := validHash("Destination", pb.GetHash()); err != nil {
		return err
	}
	if err := validReason(pb.GetEpochReason()); err != nil {
		return err
	}
	hash := i2p.Hash(pb.GetHash())
	d := Destination{
		LastSeq:       pb.GetLastSeq(),
		LastPublished: pb.GetLastPublishedUnix(),
		LastTerm:      pb.GetLastTerm(),
		Epoch:         pb.GetEpoch(),
		EpochReason:   pb.GetEpochReason(),
	}
	scope, err := s.restoreAdded(&d, pb)
	if err != nil {
		return fmt.Errorf("Destination %v: %w", hash, err)
	}
	for _, r := range pb.GetRecords() {
		if err := validRecord(r.GetRecord()); err != nil {
			return fmt.Errorf("Destination %v: %w", hash, err)
		}
		if name := r.GetRecord().GetFrontend(); scope.checkOwner(hash, name) != nil {
			return fmt.Errorf("Destination %v: per-router LeaseSet for unknown frontend %q: %w", hash, name, ErrInvalid)
		}
		d.setRecord(recordFromPB(r.GetRecord(), r.GetTerm()))
	}
	if err := d.restoreVersion2(s.Version, pb); err != nil {
		return fmt.Errorf("Destination %v: %w", hash, err)
	}
	if err := d.restoreBlocks(s.Version, pb.GetBlocks()); err != nil {
		return fmt.Errorf("Destination %v: %w", hash, err)
	}
	if err := d.restorePrivacy(s.Version, pb.GetPrivacy()); err != nil {
		return fmt.Errorf("Destination %v: %w", hash, err)
	}
	if err := d.restoreChoice(s.Version, pb.GetChoice()); err != nil {
		return fmt.Errorf("Destination %v: %w", hash, err)
	}
	s.Destinations[hash] = d
	return nil
}

// hasVersion2 reports whether a snapshot has fields of version 2.
func hasVersion2(pb *statepb.Snapshot) bool {
	for _, d := range pb.GetDestinations() {
		if d.GetPolicy() != nil || len(d.GetDelegations()) > 0 {
			return true
		}
	}
	return pb.GetGeneration() != 0 || len(pb.GetInvites()) > 0
}

func (s *State) restoreInvites(pb []*statepb.Invite) error {
	if len(pb) > MaxInvites || s.delegationCount() > s.maxDelegations() {
		return fmt.Errorf("snapshot has %d invites and %d delegations, want at most %d and %d: %w",
			len(pb), s.delegationCount(), MaxInvites, s.maxDelegations(), ErrInvalid)
	}
	for _, invite := range pb {
		if err := validInvite(s.Version, invite); err != nil {
			return err
		}
		s.Invites[invite.GetId()] = inviteFromPB(invite)
	}
	return nil
}

// restoreVersion2 reads the Destination's fields that were added in version 2.
func (d *Destination) restoreVersion2(version uint32, pb *statepb.Destination) error {
	if pb.GetPolicy() != nil {
		if err := validPolicy(version, pb.GetPolicy()); err != nil {
			return err
		}
		p := policyFromPB(pb.GetPolicy())
		d.Policy = &p
	}
	for _, delegation := range pb.GetDelegations() {
		if err := validDelegation(delegation); err != nil {
			return err
		}
		if d.Delegations == nil {
			d.Delegations = map[string]Delegation{}
		}
		d.Delegations[delegation.GetBackend()] = delegationFromPB(delegation)
	}
	return nil
}
