package replica

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/onelease/onelease/raftstate"
)

var errBelowFloor = errors.New("the candidate's log ends below the floor")

// A transport adds a group's rules to a raftstate.Transport. Raft's address of a member is its machine's name.
type transport struct {
	*raftstate.Transport
	m         *Member
	listener  *listener
	followers followers
	requests  chan raft.RPC
}

func newTransport(m *Member) (*transport, error) {
	listener := &listener{Listener: m.config.Listener}
	inner, err := raftstate.NewTransport(raftstate.TransportConfig{
		ID:          string(m.files.id),
		Cluster:     m.config.Group,
		Advertise:   "replica.invalid:1", // it is required, but only a Store sends it
		Listener:    listener,
		Dial:        m.dial,
		Authorize:   checkMemberID,
		DialTimeout: stallTimeout,
		Timeout:     stallTimeout,
		Logger:      m.config.Logger,
	})
	if err != nil {
		return nil, err
	}
	return &transport{Transport: inner, m: m, listener: listener, requests: make(chan raft.RPC)}, nil
}

// addressOf returns an address for the inner transport, which passes it to dial, and pools its connections by it.
func addressOf(id raft.ServerID, machine raft.ServerAddress) raft.ServerAddress {
	return machine + "/" + raft.ServerAddress(id)
}

func (m *Member) dial(ctx context.Context, address string) (net.Conn, error) {
	machine, id, _ := strings.Cut(address, "/")
	conn, err := m.config.Dial(ctx, machine)
	if err != nil {
		return nil, err
	}
	return &dialedConn{Conn: conn, wantID: id}, nil
}

// checkMemberID refuses a machine that has lost its files, and with them its votes and what it has confirmed.
func checkMemberID(conn net.Conn, id string) error {
	if dialed, ok := conn.(*dialedConn); ok && dialed.wantID != "" && dialed.wantID != id {
		return fmt.Errorf("the machine no longer has the files of member %s", dialed.wantID)
	}
	return nil
}

func (t *transport) LocalAddr() raft.ServerAddress { return raft.ServerAddress(t.m.config.Machine) }

func (t *transport) AppendEntries(id raft.ServerID, machine raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	// Raft v1.7.3 would let the follower commit entries beyond this request, which may be those of a deposed leader.
	request := *args
	request.LeaderCommitIndex = min(args.LeaderCommitIndex, lastIndexOf(args))

	err := t.Transport.AppendEntries(id, addressOf(id, machine), &request, resp)
	t.followers.recordAppend(id, args, resp, err)
	return err
}

func (t *transport) RequestPreVote(id raft.ServerID, machine raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if err := t.checkCandidacy(args.LastLogIndex); err != nil {
		return err
	}
	return t.Transport.RequestPreVote(id, addressOf(id, machine), args, resp)
}

func (t *transport) RequestVote(id raft.ServerID, machine raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	if err := t.checkCandidacy(args.LastLogIndex); err != nil {
		return err
	}
	return t.Transport.RequestVote(id, addressOf(id, machine), args, resp)
}

func (t *transport) TimeoutNow(id raft.ServerID, machine raft.ServerAddress, args *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	return t.Transport.TimeoutNow(id, addressOf(id, machine), args, resp)
}

// checkCandidacy returns an error if this member must not ask for votes. With a full disk, it could commit nothing.
func (t *transport) checkCandidacy(lastIndex uint64) error {
	if lastIndex < t.m.floor.Load() {
		return errBelowFloor
	}
	return t.m.checkRoom(0)
}

func (t *transport) Consumer() <-chan raft.RPC { return t.requests }

// forwardRequests passes the other members' requests to Raft, until the Member ends.
func (t *transport) forwardRequests() {
	for {
		select {
		case <-t.m.ctx.Done():
			return
		case rpc := <-t.Transport.Consumer():
			if err := t.admit(rpc.Command); err != nil {
				rpc.Respond(nil, err)
				continue
			}
			if rpc.Reader != nil {
				rpc.Reader = snapshotReader{rpc.Reader, t.listener}
			}
			t.deliver(rpc)
		}
	}
}

func (t *transport) deliver(rpc raft.RPC) {
	select {
	case t.requests <- rpc:
	case <-t.m.ctx.Done():
	}
}

func (t *transport) admit(request any) error {
	switch r := request.(type) {
	case *raft.RequestPreVoteRequest:
		return t.admitCandidate(&r.RPCHeader, r.LastLogIndex)
	case *raft.RequestVoteRequest:
		return t.admitCandidate(&r.RPCHeader, r.LastLogIndex)
	}
	return nil
}

// admitCandidate applies the floor. It also passes a candidate whose promotion this member has missed as a voter, for the
// reason that raftstate gives in votes.go.
func (t *transport) admitCandidate(header *raft.RPCHeader, lastIndex uint64) error {
	if lastIndex < t.m.floor.Load() {
		return errBelowFloor
	}

	servers := t.m.servers()
	isNonVoter := slices.ContainsFunc(servers, func(s raft.Server) bool { return s.ID == raft.ServerID(header.ID) && !isVoter(s) })
	if voter := slices.IndexFunc(servers, isVoter); isNonVoter && voter >= 0 {
		header.ID = []byte(servers[voter].ID)
	}
	return nil
}

// SetHeartbeatHandler lets only those heartbeats bypass Raft's main loop that change neither term nor role, for the reason
// that raftstate gives in heartbeats.go.
func (t *transport) SetHeartbeatHandler(handle func(raft.RPC)) {
	t.Transport.SetHeartbeatHandler(func(rpc raft.RPC) {
		request, ok := rpc.Command.(*raft.AppendEntriesRequest)
		if ok && t.m.isFollowerIn(request.Term) {
			handle(rpc)
			return
		}
		t.deliver(rpc)
	})
}

var (
	_ raft.Transport   = (*transport)(nil)
	_ raft.WithPreVote = (*transport)(nil)
)
