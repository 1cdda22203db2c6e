package raftstate

import (
	"io"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onelease/onelease/internal/disk"
)

// Raft sends the requests of an election only once, on a pooled connection that may have been idle
// since before the other node restarted. Such a failure would cost a whole round of the election,
// so the Transport repeats them. The methods have value receivers for the reason in heartbeats.go.

// RequestPreVote implements raft.WithPreVote.
func (t Transport) RequestPreVote(id raft.ServerID, addr raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	return t.skipStaleConns(func() error { return t.NetworkTransport.RequestPreVote(id, addr, args, resp) })
}

// RequestVote implements raft.Transport.
func (t Transport) RequestVote(id raft.ServerID, addr raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	return t.skipStaleConns(func() error { return t.NetworkTransport.RequestVote(id, addr, args, resp) })
}

// TimeoutNow implements raft.Transport.
func (t Transport) TimeoutNow(id raft.ServerID, addr raft.ServerAddress, args *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	return t.skipStaleConns(func() error { return t.NetworkTransport.TimeoutNow(id, addr, args, resp) })
}

// skipStaleConns repeats a request that fails quickly, until it has been made on a new connection.
// Each failure discards one pooled connection.
func (t Transport) skipStaleConns(request func() error) error {
	deadline := time.Now().Add(t.stream.config.DialTimeout)
	err := request()
	for range poolSize {
		if err == nil || !time.Now().Before(deadline) {
			break
		}
		err = request()
	}
	return err
}

// A member may have missed the promotion of a candidate, which can be the only one left with the
// whole log. Raft v1.7.3 refuses a candidate that it knows as a non-voter, so a majority would stay
// without a leader. The Transport therefore passes such a request on under the ID of a voter. Raft
// uses the ID only for that check, and records its vote by the candidate's address. A demoted
// candidate still gets no vote from a member that knows of the demotion, since its log is older.
//
// Candidates that are no members stay refused: after Recover, they belong to the old cluster.

// Consumer implements raft.Transport.
func (t Transport) Consumer() <-chan raft.RPC { return t.requests }

// forwardRequests passes the other nodes' requests to the Consumer, until t is closed.
func (t *Transport) forwardRequests() {
	closed := t.stream.ctx.Done()
	for {
		var rpc raft.RPC
		select {
		case rpc = <-t.NetworkTransport.Consumer():
		case <-closed:
			return
		}

		switch request := rpc.Command.(type) {
		case *raft.RequestPreVoteRequest:
			t.stream.recordCandidate(raft.ServerID(request.ID))
			t.admitCandidate(&request.RPCHeader)
		case *raft.RequestVoteRequest:
			t.admitCandidate(&request.RPCHeader)
		}

		t.deliver(rpc)
	}
}

// hangCheckInterval is how often a request that waits for raft checks whether the disk hangs.
const hangCheckInterval = 100 * time.Millisecond

// deliver passes a request to the Consumer. It refuses the request if raft waits for a disk that hangs, since each
// attempt of the other node would otherwise leave a connection open.
func (t *Transport) deliver(rpc raft.RPC) {
	for {
		select {
		case t.requests <- rpc:
			return
		case <-t.stream.ctx.Done():
			return
		case <-time.After(hangCheckInterval):
		}
		if s := t.stream.store.Load(); s != nil && s.disk.hung.Load() {
			break
		}
	}
	if rpc.Reader != nil { // a snapshot follows the request
		_, _ = io.Copy(io.Discard, rpc.Reader)
	}
	rpc.Respond(nil, disk.ErrHung)
}

// candidateMemory bridges the time between two rounds of a candidate, with any Preset.
const candidateMemory = 20 * time.Second

func (s *streamLayer) recordCandidate(id raft.ServerID) {
	if slices.ContainsFunc(s.members(), func(m raft.Server) bool { return m.ID == id && m.Suffrage == raft.Voter }) {
		s.candidateAt.Store(new(time.Now()))
	}
}

// hearsCandidate implements hello.HearsCandidate.
func (s *streamLayer) hearsCandidate() bool {
	at := s.candidateAt.Load()
	return at != nil && time.Since(*at) < candidateMemory
}

// admitCandidate replaces the ID of a candidate that this node knows as a non-voter.
func (t *Transport) admitCandidate(header *raft.RPCHeader) {
	members := t.stream.members()
	isNonVoter := slices.ContainsFunc(members, func(m raft.Server) bool {
		return m.ID == raft.ServerID(header.ID) && m.Suffrage != raft.Voter
	})
	voter := slices.IndexFunc(members, func(m raft.Server) bool { return m.Suffrage == raft.Voter })
	if isNonVoter && voter >= 0 {
		header.ID = []byte(members[voter].ID)
	}
}
