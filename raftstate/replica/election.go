package replica

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onelease/onelease/internal/retry"
)

// An election restarts the program elsewhere, so a leader may be silent for long. But Raft looks at that silence only every
// one to two timeouts, and would then take up to three. A follower therefore looks by itself.

const (
	// patience outlasts a pause of 5 s, with the interval between heartbeats and a round trip.
	patience = 6500 * time.Millisecond
	// stagger separates the voters' campaigns by more than those take, since a split vote would cost another timeout.
	stagger       = time.Second
	watchInterval = 200 * time.Millisecond
)

// watchLeader starts a campaign as soon as the leader is overdue, or if none has been heard since the start. Pre-votes keep
// that from disturbing a leader whom the others hear.
func (m *Member) watchLeader() {
	for started := time.Now(); retry.Sleep(m.ctx, watchInterval); {
		voters := votersOf(m.servers())
		turn := slices.IndexFunc(voters, func(s raft.Server) bool { return s.ID == m.files.id })
		if turn < 0 || m.raft.State() != raft.Follower {
			continue
		}

		due := started
		if contact := m.raft.LastContact(); !contact.IsZero() {
			due = contact.Add(patience)
		}
		if time.Since(due) >= time.Duration(turn)*stagger {
			m.campaign()
		}
	}
}

// campaign makes Raft look at the leader's silence now, which it does whenever its timeout is shortened.
func (m *Member) campaign() {
	c := m.raft.ReloadableConfig()
	for _, timeout := range []time.Duration{patience + time.Nanosecond, patience} {
		c.HeartbeatTimeout = timeout
		_ = m.raft.ReloadConfig(c) // both are valid
	}
}
