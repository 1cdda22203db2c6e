package ledger

import (
	"fmt"
	"math"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/nodename"
	"github.com/onelease/onelease/raftstate/statepb"
)

// Limits of the state. A snapshot that reaches all of them still fits in MaxSnapshotSize.
const (
	// MaxNameLength is the longest name of a frontend or a node, in characters.
	MaxNameLength = 64
	// MaxFrontends also limits the pools and per-router LeaseSets.
	MaxFrontends = 256
	// MaxDestinations includes Destinations that no longer have frontends.
	MaxDestinations = 1024
	// MaxPoolLeases is a router's maximum of 16 tunnels, plus two that are being replaced.
	MaxPoolLeases = i2p.MaxLeases + 2
	// MaxRecords limits one Issue: the published LeaseSet, and one for every frontend.
	MaxRecords = MaxFrontends + 1
	// MaxReasonLength is the maximum length of a key epoch's reason, in bytes.
	MaxReasonLength = 200
)

// Limits of version 2.
const (
	// MaxDelegations limits the delegations of all Destinations together, before version 4.
	MaxDelegations = 256
	// MaxInvites limits the invites that are neither expired nor used.
	MaxInvites = 1024
	// MaxRotationLength is the longest Policy.Rotation, in characters.
	MaxRotationLength = 16
	// maxPolicyDuration limits the durations in a Policy, except those of LeaseSets.
	maxPolicyDuration = 10 * 365 * 24 * time.Hour
	maxHops           = 8
	// The size of a delegated key depends on its signature type: 32 bytes for Ed25519, 132 for ECDSA
	// P521.
	minKeySize, maxKeySize = 32, 132
)

const maxLifetimeSeconds = uint32(i2p.MaxLeaseSetLife / time.Second)

// Validate performs the checks on cmd that do not depend on the state. Its errors wrap ErrInvalid.
func Validate(cmd *statepb.Command) error {
	if v := cmd.GetVersion(); v < 1 || v > Version {
		return fmt.Errorf("command has version %d, but this program supports 1 to %d: %w", v, Version, ErrVersion)
	}
	if err := validScope(cmd); err != nil {
		return err
	}
	switch op := cmd.GetOp().(type) {
	case *statepb.Command_PutFrontend:
		if err := ValidName("frontend", op.PutFrontend.GetName()); err != nil {
			return err
		}
		if err := validHash("Destination", op.PutFrontend.GetDestinationHash()); err != nil {
			return err
		}
		return validRoles(cmd.GetVersion(), op.PutFrontend.GetRoles())
	case *statepb.Command_RemoveFrontend:
		return ValidName("frontend", op.RemoveFrontend.GetName())
	case *statepb.Command_ReportPool:
		if err := ValidName("frontend", op.ReportPool.GetFrontend()); err != nil {
			return err
		}
		return validLeases(op.ReportPool.GetLeases())
	case *statepb.Command_SetEpoch:
		if err := validHash("Destination", op.SetEpoch.GetDestinationHash()); err != nil {
			return err
		}
		return validReason(op.SetEpoch.GetReason())
	case *statepb.Command_Issue:
		if err := validHash("Destination", op.Issue.GetDestinationHash()); err != nil {
			return err
		}
		return validRecords(op.Issue.GetRecords())
	case *statepb.Command_SetBlock:
		if err := validHash("Destination", op.SetBlock.GetDestinationHash()); err != nil {
			return err
		}
		return validBlock(cmd.GetVersion(), op.SetBlock.GetBlock())
	case *statepb.Command_PutPrivacy:
		return validPutPrivacy(cmd.GetVersion(), op.PutPrivacy)
	case *statepb.Command_PutChoice:
		if err := validHash("Destination", op.PutChoice.GetDestinationHash()); err != nil {
			return err
		}
		return validChoice(cmd.GetVersion(), op.PutChoice.GetChoice())
	case *statepb.Command_PutDeployment:
		return validDeployment(cmd.GetVersion(), op.PutDeployment)
	case *statepb.Command_RewindDate:
		return validRewind(cmd.GetVersion(), op.RewindDate)
	case *statepb.Command_AddDestination:
		if err := validAddedDestination(cmd.GetVersion(), op.AddDestination.GetDestinationHash()); err != nil {
			return err
		}
		return ValidName("Destination", op.AddDestination.GetName())
	case *statepb.Command_RemoveDestination:
		return validAddedDestination(cmd.GetVersion(), op.RemoveDestination.GetDestinationHash())
	case *statepb.Command_DrainBackend:
		return validDrain(cmd.GetVersion(), op.DrainBackend.GetName())
	case *statepb.Command_PutNode:
		return validNode(cmd.GetVersion(), op.PutNode)
	case *statepb.Command_RemoveNode:
		return validNode(cmd.GetVersion(), op.RemoveNode)
	}
	if cmd.GetVersion() < 2 {
		return fmt.Errorf("command has no operation that version 1 supports: %w", ErrInvalid)
	}
	return validateVersion2(cmd)
}

// validateVersion2 is Validate for the operations of version 2.
func validateVersion2(cmd *statepb.Command) error {
	switch op := cmd.GetOp().(type) {
	case *statepb.Command_SetGeneration:
		return nil
	case *statepb.Command_PutPolicy:
		if err := validHash("Destination", op.PutPolicy.GetDestinationHash()); err != nil {
			return err
		}
		return validPolicy(cmd.GetVersion(), op.PutPolicy.GetPolicy())
	case *statepb.Command_Delegate:
		if err := validHash("Destination", op.Delegate.GetDestinationHash()); err != nil {
			return err
		}
		return validDelegation(op.Delegate.GetDelegation())
	case *statepb.Command_RemoveDelegation:
		if err := validHash("Destination", op.RemoveDelegation.GetDestinationHash()); err != nil {
			return err
		}
		return ValidName("backend", op.RemoveDelegation.GetBackend())
	case *statepb.Command_PutInvite:
		return validInvite(cmd.GetVersion(), op.PutInvite.GetInvite())
	case *statepb.Command_UseInvite:
		return ValidName("invite", op.UseInvite.GetId())
	case *statepb.Command_RemoveInvite:
		return ValidName("invite", op.RemoveInvite.GetId())
	}
	return fmt.Errorf("command has no known operation: %w", ErrInvalid)
}

// ValidName checks the name of a node or frontend. The kind of object appears in the error, which
// wraps ErrInvalid.
func ValidName(kind, name string) error {
	if !nodename.Valid(name) {
		return fmt.Errorf("name of %s %.80q: want %s: %w", kind, name, nodename.Rule, ErrInvalid)
	}
	return nil
}

func validRoles(version uint32, r *statepb.Roles) error {
	switch {
	case r.GetRefuge() && version < 2:
		return fmt.Errorf("version 1 does not support standby routers: %w", ErrInvalid)
	case r.GetRefuge() && (r.GetMember() || r.GetPublisher()):
		return fmt.Errorf("a standby router cannot also serve or publish: %w", ErrInvalid)
	}
	return nil
}

func validHash(kind string, hash []byte) error {
	if len(hash) != i2p.HashSize {
		return fmt.Errorf("hash of %s has %d bytes, want %d: %w", kind, len(hash), i2p.HashSize, ErrInvalid)
	}
	return nil
}

func validReason(reason string) error {
	// Do not use unicode.IsPrint: its result depends on the Go version, and nodes built with
	// different versions must agree.
	if len(reason) > MaxReasonLength || !utf8.ValidString(reason) || strings.ContainsFunc(reason, unicode.IsControl) {
		return fmt.Errorf("reason %.80q: want up to %d bytes of text without control characters: %w", reason, MaxReasonLength, ErrInvalid)
	}
	return nil
}

func validLeases(leases []*statepb.Lease) error {
	if len(leases) > MaxPoolLeases {
		return fmt.Errorf("pool has %d leases, want at most %d: %w", len(leases), MaxPoolLeases, ErrInvalid)
	}
	for i, l := range leases {
		if err := validHash("gateway", l.GetGateway()); err != nil {
			return fmt.Errorf("lease %d: %w", i, err)
		}
		if l.GetEndUnix() == 0 {
			return fmt.Errorf("lease %d: end time is missing or out of range: %w", i, ErrInvalid)
		}
	}
	return nil
}

func validRecords(records []*statepb.Record) error {
	if len(records) < 1 || len(records) > MaxRecords {
		return fmt.Errorf("issue command has %d records, want 1 to %d: %w", len(records), MaxRecords, ErrInvalid)
	}
	for i, r := range records {
		if err := validRecord(r); err != nil {
			return fmt.Errorf("record %d: %w", i, err)
		}
	}
	return nil
}

func validRecord(r *statepb.Record) error {
	published, expires := r.GetPublishedUnix(), r.GetExpiresUnix()
	if expires <= published || expires-published > maxLifetimeSeconds {
		return fmt.Errorf("published %d, expires %d: want a lifetime of 1 to %d s: %w", published, expires, maxLifetimeSeconds, ErrInvalid)
	}
	if n := len(r.GetDigest()); n != len(Record{}.Digest) {
		return fmt.Errorf("digest has %d bytes, want %d: %w", n, len(Record{}.Digest), ErrInvalid)
	}
	switch kind := r.GetKind(); {
	case kind == statepb.Kind_KIND_OWN:
		return ValidName("frontend", r.GetFrontend())
	case kind != statepb.Kind_KIND_MERGED:
		return fmt.Errorf("unknown record kind %d: %w", kind, ErrInvalid)
	case r.GetFrontend() != "":
		return fmt.Errorf("merged LeaseSet names frontend %.80q, want none: %w", r.GetFrontend(), ErrInvalid)
	}
	return nil
}

func validPolicy(version uint32, p *statepb.Policy) error {
	if p == nil {
		return fmt.Errorf("missing policy: %w", ErrInvalid)
	}
	if version < policyVersion(p) || p.GetLeases() > i2p.MaxLeases {
		return fmt.Errorf("policy has version %d and %d leases, want version %d and up to %d leases: %w",
			version, p.GetLeases(), policyVersion(p), i2p.MaxLeases, ErrInvalid)
	}
	if p.GetTunnels() > i2p.MaxLeases || p.GetHops() < -1 || p.GetHops() > maxHops {
		return fmt.Errorf("policy has %d tunnels and %d hops, want up to %d tunnels and -1 to %d hops: %w",
			p.GetTunnels(), p.GetHops(), i2p.MaxLeases, maxHops, ErrInvalid)
	}
	if p.GetRotation() != "" && (len(p.GetRotation()) > MaxRotationLength || ValidName("", p.GetRotation()) != nil) {
		return fmt.Errorf("rotation %.80q: want up to %d characters of a-z 0-9 . - _: %w", p.GetRotation(), MaxRotationLength, ErrInvalid)
	}
	if err := validDuration("lifetime of merged LeaseSets", p.GetMergedLifeMs(), i2p.MaxLeaseSetLife); err != nil {
		return err
	}
	if err := validDuration("refresh interval of merged LeaseSets", p.GetMergedRefreshMs(), i2p.MaxLeaseSetLife); err != nil {
		return err
	}
	if err := validDuration("lifetime of per-router LeaseSets", p.GetOwnLifeMs(), i2p.MaxLeaseSetLife); err != nil {
		return err
	}
	if err := validDuration("refresh interval of per-router LeaseSets", p.GetOwnRefreshMs(), i2p.MaxLeaseSetLife); err != nil {
		return err
	}
	if err := validDuration("drain limit", p.GetDrainLimitMs(), maxPolicyDuration); err != nil {
		return err
	}
	return validDuration("lifetime of delegations", p.GetDelegationLifeMs(), maxPolicyDuration)
}

func validDuration(field string, ms uint64, limit time.Duration) error {
	if ms > uint64(limit.Milliseconds()) {
		return fmt.Errorf("%s: %d ms, want 0 to %d: %w", field, int64(ms), limit.Milliseconds(), ErrInvalid)
	}
	return nil
}

func validDelegation(d *statepb.Delegation) error {
	if n := len(d.GetKey()); n < minKeySize || n > maxKeySize {
		return fmt.Errorf("delegated key has %d bytes, want %d to %d: %w", n, minKeySize, maxKeySize, ErrInvalid)
	}
	if d.GetSigType() > math.MaxUint16 || d.GetExpiresUnix() == 0 {
		return fmt.Errorf("delegation has signature type %d and expiry %d, want a type up to %d and a non-zero expiry: %w",
			d.GetSigType(), d.GetExpiresUnix(), math.MaxUint16, ErrInvalid)
	}
	return ValidName("backend", d.GetBackend())
}

// inviteRoles maps each role of an invite to the first version that supports it.
var inviteRoles = map[string]uint32{RoleBalancer: 2, RoleFrontend: 2, RoleBackend: 2, RoleOperator: 2}

func validInvite(version uint32, i *statepb.Invite) error {
	if since, known := inviteRoles[i.GetRole()]; !known || version < since {
		return fmt.Errorf("invite for role %.80q: want %s, %s, %s or %s: %w",
			i.GetRole(), RoleBalancer, RoleFrontend, RoleBackend, RoleOperator, ErrInvalid)
	}
	if n := len(i.GetSecretDigest()); n != len(Invite{}.SecretDigest) {
		return fmt.Errorf("digest of an invite's secret has %d bytes, want %d: %w", n, len(Invite{}.SecretDigest), ErrInvalid)
	}
	if i.GetExpiresUnix() == 0 {
		return fmt.Errorf("invite has no expiry: %w", ErrInvalid)
	}
	if hash := i.GetDestinationHash(); len(hash) > 0 {
		if err := validAddedDestination(version, hash); err != nil {
			return err
		}
	}
	if i.GetName() != "" {
		if err := ValidName("invited node", i.GetName()); err != nil {
			return err
		}
	}
	return ValidName("invite", i.GetId())
}
