package ledger

import (
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/dirlock"
)

// A State is the replicated state at one point of the log. It is immutable: a command produces a
// new State that shares the unchanged parts. Callers may keep it without copying, and must not
// modify it or its values.
type State struct {
	// Version is the highest version of the commands applied so far, initially 1. A cluster member
	// that cannot read this version stops.
	Version uint32
	// Generation is when the state was created or last restored, in milliseconds since 1970; 0 in
	// version 1. It takes precedence over the term in ordering LeaseSets.
	Generation uint64
	// Frontends holds the frontends of the first Destination by name. See Scoped for the others.
	Frontends map[string]Frontend
	// Destinations is keyed by hash. Entries are never deleted, so that their counters never
	// repeat.
	Destinations map[i2p.Hash]Destination
	// Invites holds the unused invites by ID.
	Invites map[string]Invite
	// Nodes is the node list. It is nil while it is empty, and needs version 5.
	Nodes map[NodeID]Node
	// DrainedBackends holds their names, sorted. It is nil while it is empty, and needs version 6.
	DrainedBackends []string
	// Deployment needs version 8.
	Deployment Deployment
}

// Roles are the roles of a frontend's router. A known frontend without any is drained.
type Roles struct {
	// Member marks a serving router.
	Member bool
	// Publisher marks a router that publishes the merged LeaseSet.
	Publisher bool
	// Refuge marks a standby router, which has no other role. It requires version 2.
	Refuge bool
}

// A Pool holds the inbound tunnels that a frontend last reported.
type Pool struct {
	// Up reports whether the router is responding. If it is not, Leases holds the last known
	// leases.
	Up bool
	// Leases has at most MaxPoolLeases entries. Their End has a precision of one second.
	Leases []i2p.Lease
}

// A Frontend is the state of one frontend, which manages one router.
type Frontend struct {
	Name        string
	Destination i2p.Hash
	Roles       Roles
	Pool        Pool
}

// A Record identifies one issued LeaseSet.
type Record struct {
	// Seq numbers the LeaseSets of a Destination, starting at 1.
	Seq uint64
	// Published and Expires are seconds since 1970, as in a LeaseSet2. Expires is 1 to 660 s after
	// Published.
	Published, Expires uint32
	// Frontend names the frontend whose router holds this LeaseSet; empty for the published
	// LeaseSet.
	Frontend string
	// Digest is the SHA-256 of the LeaseSet without its signature.
	Digest [32]byte
	// Term is the term in which the LeaseSet was issued. Issue ignores it.
	Term uint64
}

// A Destination is the state of one Destination. It is zero before the first LeaseSet.
type Destination struct {
	// LastSeq, LastPublished (seconds since 1970) and LastTerm are those of the last LeaseSet of
	// any kind. LastTerm is 0 if none was issued in this generation.
	LastSeq       uint64
	LastPublished uint32
	LastTerm      uint64
	// Epoch counts the rotations of the LeaseSets' X25519 keys. EpochReason is the reason for the
	// last one.
	Epoch       uint64
	EpochReason string
	// Merged is the last published LeaseSet; its Seq is 0 if there is none.
	Merged Record
	// Own holds the last per-router LeaseSet of each existing frontend.
	Own map[string]Record
	// Policy is nil if none was set.
	Policy *Policy
	// Delegations holds each backend's last delegation, by backend name.
	Delegations map[string]Delegation
	// Name is set between AddDestination and RemoveDestination. It is empty for the first
	// Destination.
	Name string
	// Frontends holds the frontends of an added Destination by name.
	Frontends map[string]Frontend
	// Blocks holds the end of each blocked visitor's block, which is zero for good. It is nil while it is
	// empty, and needs version 6.
	Blocks map[i2p.Hash]time.Time
	// Privacy needs version 7.
	Privacy Privacy
	// Choice needs version 8.
	Choice Choice
}

// New returns the State before the first command.
func New() *State {
	return &State{
		Version:      1,
		Invites:      map[string]Invite{},
		Frontends:    map[string]Frontend{},
		Destinations: map[i2p.Hash]Destination{},
	}
}

// Destination returns the state of the Destination with hash h.
func (s *State) Destination(h i2p.Hash) Destination { return s.Destinations[h] }

// Next returns the Seq and Published values for the next Record. The date is now, or one second
// after the last date if that is later. In a batch of Records, both increase by one per Record.
func (d Destination) Next(now time.Time) (seq uint64, published uint32) {
	published = unix32(now)
	if published <= d.LastPublished {
		published = d.LastPublished + 1
	}
	return d.LastSeq + 1, published
}

// unix32 returns t in seconds since 1970, as in a LeaseSet2. If t is out of range, it returns 0,
// which no command accepts.
func unix32(t time.Time) uint32 {
	if s := t.Unix(); s > 0 && s <= math.MaxUint32 {
		return uint32(s)
	}
	return 0
}

// A Policy holds the replicated settings of a Destination. A zero field means the default.
// Durations have millisecond precision.
type Policy struct {
	// Tunnels is how many inbound tunnels each router builds, up to 16.
	Tunnels uint32
	// Hops is the length of a tunnel, up to 8; -1 means zero hops.
	Hops int32
	// MergedLife and OwnLife are how long leases are valid, up to 660 s, in the published and the
	// per-router LeaseSets. MergedRefresh and OwnRefresh are how often these are renewed.
	MergedLife, MergedRefresh time.Duration
	OwnLife, OwnRefresh       time.Duration
	// Rotation determines when keys are rotated. It has up to MaxRotationLength characters of a-z
	// 0-9 . - _
	Rotation string
	// DrainLimit is how long a drained router still serves its visitors.
	DrainLimit time.Duration
	// HandOverKeys gives backends the Destination's master key.
	HandOverKeys bool
	// DelegationLife is how long backends' delegations are valid.
	DelegationLife time.Duration
	// Leases, SelectHops and Gateways are as in balancer.Policy. They need version 3.
	Leases     uint32
	SelectHops bool
	Gateways   uint32
}

// A Delegation permits a backend's transient key to sign for a Destination.
type Delegation struct {
	Backend string
	// Key is the transient public key, 32 to 132 bytes. It must not be modified.
	Key []byte
	// SigType is the key's signature type, as in a LeaseSet2's offline signature.
	SigType uint16
	// Expires is in seconds since 1970.
	Expires uint32
}

// An Invite lets one node join, unless its Kind is that of a record which admits nobody.
type Invite struct {
	// ID is 1 to 64 characters of a-z 0-9 . - _
	ID string
	// SecretDigest is the SHA-256 of the token's secret.
	SecretDigest [32]byte
	// Role is one of RoleBalancer, RoleFrontend, RoleBackend and RoleOperator.
	Role string
	// Name is the name that the node must have. If it is empty, any name is accepted.
	Name string
	// Voter reports whether a balancer joins as a voter.
	Voter bool
	// Expires is the last second in which the invite is valid, in seconds since 1970.
	Expires uint32
	// Destination is the added Destination of a backend, and zero otherwise. It needs version 4.
	Destination i2p.Hash
}

// Roles of an Invite.
const (
	RoleBalancer = "balancer"
	RoleFrontend = "frontend"
	RoleBackend  = "backend"
	RoleOperator = "operator"
)

// A Result describes an accepted command.
type Result struct {
	// Index is the command's index in raft's log; 0 without raft.
	Index uint64
	// Term is the term in which the command was committed. It increases with each change of leader,
	// or with each start of a single balancer.
	Term uint64
	// Seq and Published (seconds since 1970) are those of the last record of an Issue; 0 for
	// other commands.
	Seq       uint64
	Published uint32
}

// A Leader identifies the cluster's leader. It is zero if no leader is known.
type Leader struct {
	ID string
	// Addr is the address at which the other nodes reach the leader.
	Addr string
	// Self reports whether this node is the leader.
	Self bool
}

// Errors of Apply and Barrier in the packages that store a State. A failed command has no effect,
// except possibly after ErrUncertain.
var (
	// ErrInvalid means that the command is malformed, or exceeds a limit.
	ErrInvalid = errors.New("invalid")
	// ErrVersion, which wraps ErrInvalid, means that another version of this program created the
	// command, or that some nodes of the cluster cannot read it yet.
	ErrVersion = fmt.Errorf("unknown version: %w", ErrInvalid)
	// ErrStale means that the command was derived from an older State. Rebuild it and retry.
	ErrStale = errors.New("stale")
	// ErrUnknownFrontend means that there is no such frontend, or that it was removed.
	ErrUnknownFrontend = errors.New("unknown frontend")
	// ErrUnknownDestination means that the Destination was not added, or has been removed.
	ErrUnknownDestination = errors.New("unknown Destination")
	// ErrUnknownInvite means that there is no such invite, or that it was used or removed.
	ErrUnknownInvite = errors.New("unknown invite")
	// ErrInviteExpired means that the invite was not used in time.
	ErrInviteExpired = errors.New("invite has expired")
	// ErrNotLeader means that this node is not the leader. Send the command to the Leader, if there
	// is one.
	ErrNotLeader = errors.New("not the leader")
	// ErrUncertain means that leadership was lost, the disk failed or the context was canceled
	// while the command was in progress. The command may or may not take effect. To find out, read
	// the State after a Barrier on the next leader.
	ErrUncertain = errors.New("outcome unknown")
	// ErrClosed means that the Store was closed.
	ErrClosed = errors.New("store is closed")
)

// Errors returned when opening a state directory.
var (
	// ErrLocked means that another process has the directory open.
	ErrLocked = dirlock.ErrLocked
	// ErrCorrupt means that the directory's files are damaged, or do not belong together.
	ErrCorrupt = errors.New("damaged state")
)
