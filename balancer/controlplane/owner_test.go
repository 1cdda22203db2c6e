package controlplane

import (
	"bytes"
	"io"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/internal/liveness"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// sessionsStream is the stream of an owner that sends its sessions once.
type sessionsStream struct {
	clusterpb.Cluster_ServeServer
	sent bool
}

func (s *sessionsStream) Recv() (*clusterpb.FromBackend, error) {
	if s.sent {
		return nil, io.EOF
	}
	s.sent = true
	return &clusterpb.FromBackend{Kind: &clusterpb.FromBackend_Sessions{Sessions: &clusterpb.Sessions{}}}, nil
}

// TestSessionsAreConfirmed checks that even sessions for nobody are confirmed. The owner waits for that, so
// without it no further copies would be sent.
func TestSessionsAreConfirmed(t *testing.T) {
	r := newRig(t)
	r.form(1)
	l := &backendConn{out: make(chan *clusterpb.ToBackend, 1), done: make(chan struct{}), keepalive: liveness.NewKeepalive(time.Now)}
	if err := r.nodes[0].first.owners.receive(l, &sessionsStream{}); err != io.EOF {
		t.Fatal(err)
	}
	select {
	case m := <-l.out:
		if m.GetPassed() == nil {
			t.Errorf("message to the owner = %v, want Passed", m)
		}
	case <-time.After(testkit.HangLimit):
		t.Error("timed out waiting for the Passed message that confirms the sessions to the owner")
	}
}

// TestOwnerNumbersSkipAfterRecovery checks that a recovered state, which may lack the latest appointments,
// does not repeat their numbers.
func TestOwnerNumbersSkipAfterRecovery(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	r := newRig(t)
	r.form(1)
	appoint := func() (step uint64) {
		n := r.awaitLeader()
		testkit.Check(t, n.store.EnsureGeneration(t.Context(), time.Now()))
		last := n.first.ownership()
		testkit.Check(t, n.first.owners.appoint(&backendConn{name: "a"}, ownership{generation: last.generation, number: last.number}, false))
		return n.first.ownership().number - last.number
	}
	if step := appoint(); step != 1 {
		t.Errorf("without a recovery the number rises by %d, want 1", step)
	}

	ln := listen(t)
	r.nodes[0].Kill()
	testkit.Check(t, Recover(r.nodeDir(0), []raftstate.Member{{ID: "b1", Addr: ln.Addr().String(), Voter: true}}))
	r.start(0, ln)
	if step := appoint(); step < 1_000_000 {
		t.Errorf("after a recovery the number rises by %d, want more than any count of lost appointments", step)
	}
	if step := appoint(); step != 1 {
		t.Errorf("the next number rises by %d, want 1", step)
	}
}

// TestBacklog checks that a slow standby gets only the last change of each value, in small messages of which the
// last ends the full copy.
func TestBacklog(t *testing.T) {
	const sessions = 100
	var b backlog
	for version := range byte(3) {
		m := &clusterpb.Sessions{Number: 7, Whole: version == 1}
		for i := range uint64(sessions) {
			m.Values = append(m.Values, &clusterpb.SessionValue{Key: i << 2, Value: bytes.Repeat([]byte{version}, 500)})
		}
		b.add(m)
	}

	messages, values := b.messages(false), 0
	for i, m := range messages {
		isLast := i == len(messages)-1
		if m.GetWhole() != isLast || m.GetNumber() != 7 || proto.Size(m) > 2*maxCopyBytes {
			t.Errorf("message %d of %d: whole = %v, owner %d, %d bytes", i+1, len(messages), m.GetWhole(), m.GetNumber(), proto.Size(m))
		}
		for _, v := range m.GetValues() {
			if v.GetValue()[0] == 2 {
				values++
			} else {
				t.Errorf("value %d has version %d, want 2", v.GetKey(), v.GetValue()[0])
			}
		}
	}
	if values != sessions {
		t.Errorf("%d values, want %d", values, sessions)
	}
}
