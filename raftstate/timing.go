package raftstate

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// A Preset is the timing of a cluster. Shorter timeouts replace a dead leader sooner, but also a
// slow one. All nodes of a cluster should use the same Preset; LAN and WAN can be mixed while it is
// being changed.
type Preset struct {
	// Heartbeat is how long a follower waits for the leader before it starts an election. An
	// election without a winner is repeated after one to two times as long.
	Heartbeat time.Duration
	// LeaderLease is how long a leader continues without a majority; at most Heartbeat.
	LeaderLease time.Duration
	// Commit is how soon followers learn of a commit if no further command follows it.
	Commit time.Duration
}

// LAN is the timing between idle machines of one site.
func LAN() Preset {
	return Preset{
		// Frontends have a new leader within a second. Half of this timing would save little, and
		// cause an election at every pause of a busy machine.
		Heartbeat: 250 * time.Millisecond,
		// Half the heartbeat, so that an isolated leader steps down before the others elect
		// another one.
		LeaderLease: 125 * time.Millisecond,
		// Raft's default. Nothing waits for it, since only the leader acts on the state.
		Commit: 50 * time.Millisecond,
	}
}

// WAN is the timing for any distance, and for busy machines.
func WAN() Preset {
	return Preset{
		// Round trips between continents take up to 0.4 s, and TCP needs 0.6 s more for each lost
		// segment. A few seconds without a leader cost little, since LeaseSets live for minutes.
		Heartbeat: 2 * time.Second,
		// As long as raft allows. With half of it, one lost segment on each of the two connections
		// to the last follower would depose the leader. A leader that outlasts its majority cannot
		// commit, so it does no harm.
		LeaderLease: 2 * time.Second,
		// Raft sends a message after one to two intervals, even when idle, so a shorter one costs
		// traffic. These messages have their own connection, and keep the lease while a heartbeat
		// is retransmitted, so a longer one costs elections.
		Commit: 300 * time.Millisecond,
	}
}

// MaxRoundTrip returns the longest round trip between nodes at which a leader reliably keeps its
// lease.
func (p Preset) MaxRoundTrip() time.Duration { return p.orLAN().LeaderLease / 4 }

func (p Preset) orLAN() Preset {
	if p == (Preset{}) {
		return LAN()
	}
	return p
}

// configure sets raft's timing. The zero Preset is LAN.
func (p Preset) configure(c *raft.Config) {
	p = p.orLAN()
	c.HeartbeatTimeout = p.Heartbeat
	c.ElectionTimeout = p.Heartbeat
	c.LeaderLeaseTimeout = p.LeaderLease
	c.CommitTimeout = p.Commit
}

// watchSilence starts elections on time, until Close. Raft looks at the leader's silence only at
// random intervals of one to two heartbeats, and a candidate needs a majority that has noticed it.
// That takes up to three heartbeats. Here the voters notice it after one, and in a fixed order, so
// that they do not split the vote.
func (s *Store) watchSilence() {
	if voters := s.voterIDs(); len(voters) == 1 && voters[0] == s.id {
		s.checkSilence() // there is no other leader to wait for
	}
	timer := time.NewTimer(s.heartbeatTimeout)
	defer timer.Stop()
	for {
		select {
		case <-s.closing:
			return
		case <-timer.C:
		}
		wait := s.heartbeatTimeout
		if leader := s.Leader(); leader.ID != "" && !leader.Self {
			wait = s.silenceLimit(leader.ID) - time.Since(s.raft.LastContact())
		}
		if wait <= 0 {
			s.checkSilence()
			wait = s.heartbeatTimeout
		}
		timer.Reset(min(wait, s.heartbeatTimeout))
	}
}

// silenceLimit returns how long this follower waits for the leader. The steps between followers
// exceed the time that a request for a vote travels.
func (s *Store) silenceLimit(leader string) time.Duration {
	followers := slices.DeleteFunc(s.voterIDs(), func(id string) bool { return id == leader })
	rank := max(slices.Index(followers, s.id), 0)
	return s.heartbeatTimeout + time.Duration(rank)*s.heartbeatTimeout/4
}

// voterIDs returns the voters in the order of raft's configuration, which all nodes share.
func (s *Store) voterIDs() (ids []string) {
	for _, server := range s.servers() {
		if server.Suffrage == raft.Voter {
			ids = append(ids, string(server.ID))
		}
	}
	return ids
}

// checkSilence makes raft look at the leader's silence now, as it does whenever its heartbeat
// timeout is shortened.
func (s *Store) checkSilence() {
	current := s.raft.ReloadableConfig()
	longer := current
	longer.HeartbeatTimeout++
	longer.ElectionTimeout++
	for _, config := range []raft.ReloadableConfig{longer, current} {
		if err := s.raft.ReloadConfig(config); err != nil {
			s.logger.Error("cannot reload raft's timing", "err", err)
		}
	}
}
