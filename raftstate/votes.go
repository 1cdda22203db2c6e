package raftstate

import (
	"time"

	"github.com/hashicorp/raft"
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
