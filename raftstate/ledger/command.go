package ledger

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate/statepb"
)

// PutFrontend returns the command that adds a frontend without a pool, or changes the roles of an
// existing one. It fails with ErrInvalid if the frontend belongs to another Destination.
func PutFrontend(name string, destination i2p.Hash, roles Roles) *statepb.Command {
	version := uint32(1)
	if roles.Refuge {
		version = 2
	}
	return &statepb.Command{
		Version: version,
		Op: &statepb.Command_PutFrontend{
			PutFrontend: &statepb.PutFrontend{
				Name:            name,
				DestinationHash: destination[:],
				Roles:           rolesToPB(roles),
			},
		},
	}
}

// RemoveFrontend returns the command that removes a frontend, with its pool and the record of its
// per-router LeaseSet. The Destination's counters are kept.
func RemoveFrontend(name string) *statepb.Command {
	return &statepb.Command{
		Version: 1,
		Op: &statepb.Command_RemoveFrontend{
			RemoveFrontend: &statepb.RemoveFrontend{Name: name},
		},
	}
}

// ReportPool returns the command that replaces a frontend's pool.
func ReportPool(frontend string, pool Pool) *statepb.Command {
	return &statepb.Command{
		Version: 1,
		Op: &statepb.Command_ReportPool{
			ReportPool: &statepb.ReportPool{
				Frontend: frontend,
				Up:       pool.Up,
				Leases:   leasesToPB(pool.Leases),
			},
		},
	}
}

// SetEpoch returns the command that begins a key epoch. It fails with ErrStale unless epoch is
// later than the last one. The reason is a text for operators: up to MaxReasonLength bytes,
// without control characters.
func SetEpoch(destination i2p.Hash, epoch uint64, reason string) *statepb.Command {
	return &statepb.Command{
		Version: 1,
		Op: &statepb.Command_SetEpoch{
			SetEpoch: &statepb.SetEpoch{DestinationHash: destination[:], Epoch: epoch, Reason: reason},
		},
	}
}

// Issue returns the command that authorizes the caller to sign the LeaseSets of records. It is
// applied atomically. It fails with ErrStale unless each record's Seq is one more than the previous
// one's, and its Published is later.
func Issue(destination i2p.Hash, records ...Record) *statepb.Command {
	issue := &statepb.Issue{DestinationHash: destination[:]}
	for _, r := range records {
		issue.Records = append(issue.Records, recordToPB(r))
	}
	return &statepb.Command{Version: 1, Op: &statepb.Command_Issue{Issue: issue}}
}

// The commands below have version 2. Apply refuses them with ErrVersion while a member of the
// cluster reads only version 1.

// SetGeneration returns the command that begins a generation: gen is when the state was created or
// restored, in Unix milliseconds. It fails with ErrStale unless gen is later than the last one.
func SetGeneration(gen uint64) *statepb.Command {
	return &statepb.Command{
		Version: 2,
		Op: &statepb.Command_SetGeneration{
			SetGeneration: &statepb.SetGeneration{Generation: gen},
		},
	}
}

// PutPolicy returns the command that replaces the policy of a Destination.
func PutPolicy(destination i2p.Hash, p Policy) *statepb.Command {
	return &statepb.Command{
		Version: policyVersion(policyToPB(p)),
		Op: &statepb.Command_PutPolicy{
			PutPolicy: &statepb.PutPolicy{DestinationHash: destination[:], Policy: policyToPB(p)},
		},
	}
}

// Delegate returns the command that authorizes the caller to sign a backend's transient key. It
// replaces the backend's previous delegation.
func Delegate(destination i2p.Hash, d Delegation) *statepb.Command {
	return &statepb.Command{
		Version: 2,
		Op: &statepb.Command_Delegate{
			Delegate: &statepb.Delegate{DestinationHash: destination[:], Delegation: delegationToPB(d)},
		},
	}
}

// RemoveDelegation returns the command that removes a backend's delegation, if there is one.
func RemoveDelegation(destination i2p.Hash, backend string) *statepb.Command {
	return &statepb.Command{
		Version: 2,
		Op: &statepb.Command_RemoveDelegation{
			RemoveDelegation: &statepb.RemoveDelegation{DestinationHash: destination[:], Backend: backend},
		},
	}
}

// PutInvite returns the command that adds an invite, and removes expired ones. It fails with
// ErrInvalid if another invite has the ID.
func PutInvite(i Invite, now time.Time) *statepb.Command {
	version := max(2, inviteRoles[i.Role])
	if i.Destination != (i2p.Hash{}) {
		version = destinationsVersion
	}
	return &statepb.Command{
		Version: version,
		Op: &statepb.Command_PutInvite{
			PutInvite: &statepb.PutInvite{Invite: inviteToPB(i), NowUnix: unix32(now)},
		},
	}
}

// UseInvite returns the command that consumes an invite. It fails with ErrUnknownInvite if there is
// none or it was already used, and with ErrInviteExpired.
func UseInvite(id string, now time.Time) *statepb.Command {
	return &statepb.Command{
		Version: 2,
		Op: &statepb.Command_UseInvite{
			UseInvite: &statepb.UseInvite{Id: id, NowUnix: unix32(now)},
		},
	}
}

// RemoveInvite returns the command that removes an invite. It fails with ErrUnknownInvite if
// there is none.
func RemoveInvite(id string) *statepb.Command {
	return &statepb.Command{
		Version: 2,
		Op: &statepb.Command_RemoveInvite{
			RemoveInvite: &statepb.RemoveInvite{Id: id},
		},
	}
}

// policyVersion returns the lowest version that supports every field set in p.
func policyVersion(p *statepb.Policy) uint32 {
	if p.GetLeases() != 0 || p.GetSelectHops() || p.GetGateways() != 0 {
		return 3
	}
	return 2
}

func policyToPB(p Policy) *statepb.Policy {
	return &statepb.Policy{
		Tunnels:          p.Tunnels,
		Hops:             p.Hops,
		Rotation:         p.Rotation,
		HandOverKeys:     p.HandOverKeys,
		MergedLifeMs:     millis(p.MergedLife),
		MergedRefreshMs:  millis(p.MergedRefresh),
		OwnLifeMs:        millis(p.OwnLife),
		OwnRefreshMs:     millis(p.OwnRefresh),
		DrainLimitMs:     millis(p.DrainLimit),
		DelegationLifeMs: millis(p.DelegationLife),
		Leases:           p.Leases,
		SelectHops:       p.SelectHops,
		Gateways:         p.Gateways,
	}
}

func policyFromPB(pb *statepb.Policy) Policy {
	return Policy{
		Tunnels:        pb.GetTunnels(),
		Hops:           pb.GetHops(),
		Rotation:       pb.GetRotation(),
		HandOverKeys:   pb.GetHandOverKeys(),
		MergedLife:     fromMillis(pb.GetMergedLifeMs()),
		MergedRefresh:  fromMillis(pb.GetMergedRefreshMs()),
		OwnLife:        fromMillis(pb.GetOwnLifeMs()),
		OwnRefresh:     fromMillis(pb.GetOwnRefreshMs()),
		DrainLimit:     fromMillis(pb.GetDrainLimitMs()),
		DelegationLife: fromMillis(pb.GetDelegationLifeMs()),
		Leases:         pb.GetLeases(),
		SelectHops:     pb.GetSelectHops(),
		Gateways:       pb.GetGateways(),
	}
}

// millis converts d to milliseconds. A negative duration yields a number above all limits.
func millis(d time.Duration) uint64 { return uint64(d.Milliseconds()) }

func fromMillis(ms uint64) time.Duration { return time.Duration(ms) * time.Millisecond }

func delegationToPB(d Delegation) *statepb.Delegation {
	return &statepb.Delegation{
		Backend:     d.Backend,
		Key:         slices.Clone(d.Key),
		SigType:     uint32(d.SigType),
		ExpiresUnix: d.Expires,
	}
}

func delegationFromPB(pb *statepb.Delegation) Delegation {
	return Delegation{
		Backend: pb.GetBackend(),
		Key:     slices.Clone(pb.GetKey()),
		SigType: uint16(pb.GetSigType()),
		Expires: pb.GetExpiresUnix(),
	}
}

func inviteToPB(i Invite) *statepb.Invite {
	pb := &statepb.Invite{
		Id:           i.ID,
		SecretDigest: i.SecretDigest[:],
		Role:         i.Role,
		Name:         i.Name,
		Voter:        i.Voter,
		ExpiresUnix:  i.Expires,
	}
	if i.Destination != (i2p.Hash{}) {
		pb.DestinationHash = i.Destination[:]
	}
	return pb
}

func inviteFromPB(pb *statepb.Invite) Invite {
	i := Invite{
		ID:           pb.GetId(),
		SecretDigest: [32]byte(pb.GetSecretDigest()),
		Role:         pb.GetRole(),
		Name:         pb.GetName(),
		Voter:        pb.GetVoter(),
		Expires:      pb.GetExpiresUnix(),
	}
	copy(i.Destination[:], pb.GetDestinationHash())
	return i
}

// DecodeCommand parses the data of a log entry. Its errors wrap ErrInvalid.
func DecodeCommand(b []byte) (*statepb.Command, error) {
	cmd := new(statepb.Command)
	if err := proto.Unmarshal(b, cmd); err != nil {
		return nil, fmt.Errorf("decode command: %w: %w", err, ErrInvalid)
	}
	return cmd, nil
}

// The ...FromPB functions expect validated messages.

func rolesToPB(r Roles) *statepb.Roles {
	return &statepb.Roles{Member: r.Member, Publisher: r.Publisher, Refuge: r.Refuge}
}

func rolesFromPB(r *statepb.Roles) Roles {
	return Roles{Member: r.GetMember(), Publisher: r.GetPublisher(), Refuge: r.GetRefuge()}
}

func leasesToPB(leases []i2p.Lease) []*statepb.Lease {
	var pb []*statepb.Lease
	for _, l := range leases {
		pb = append(pb, &statepb.Lease{
			Gateway:  l.Gateway[:],
			TunnelId: l.Tunnel,
			EndUnix:  unix32(l.End),
		})
	}
	return pb
}

func leasesFromPB(pb []*statepb.Lease) []i2p.Lease {
	var leases []i2p.Lease
	for _, l := range pb {
		leases = append(leases, i2p.Lease{
			Gateway: i2p.Hash(l.GetGateway()),
			Tunnel:  l.GetTunnelId(),
			End:     time.Unix(int64(l.GetEndUnix()), 0),
		})
	}
	return leases
}

func recordToPB(r Record) *statepb.Record {
	kind := statepb.Kind_KIND_MERGED
	if r.Frontend != "" {
		kind = statepb.Kind_KIND_OWN
	}
	return &statepb.Record{
		Seq:           r.Seq,
		PublishedUnix: r.Published,
		ExpiresUnix:   r.Expires,
		Kind:          kind,
		Frontend:      r.Frontend,
		Digest:        r.Digest[:],
	}
}

func recordFromPB(pb *statepb.Record, term uint64) Record {
	return Record{
		Seq:       pb.GetSeq(),
		Published: pb.GetPublishedUnix(),
		Expires:   pb.GetExpiresUnix(),
		Frontend:  pb.GetFrontend(),
		Digest:    [32]byte(pb.GetDigest()),
		Term:      term,
	}
}
