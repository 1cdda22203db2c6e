package liveness

import (
	"sync"
	"time"
)

const (
	// witnessTimeout is how recently a witness must have heard the peer for heartbeats to be omitted. It
	// leaves them time to resume before a timeout of two seconds.
	witnessTimeout = time.Second
	// witnessedInterval is the interval between heartbeats while both sides have a witness.
	witnessedInterval = 5 * time.Second
	// maxWitnessedSilence is how long after the stream's last message a witness still counts. The stream
	// may have failed alone.
	maxWitnessedSilence = 2 * witnessedInterval
)

// A Keepalive is one side of a stream on which both sides send heartbeats. If two processes have many such
// streams, the heartbeats of one connection between them can stand for all: that connection is the witness.
// Each heartbeat says whether its sender has a witness. While both sides do, they omit most heartbeats, and
// still notice a lost process as quickly. With a peer that knows nothing of witnesses, none is omitted.
//
// A Keepalive is safe for concurrent use.
type Keepalive struct {
	witness func() time.Time

	mu                              sync.Mutex
	sentAt, receivedAt, witnessedAt time.Time
	// witnessed is what this side's last heartbeat said, and peerWitnessed what the peer's did.
	witnessed, peerWitnessed bool
	// sharesWitness means that the peer has ever had a witness, so that ours hears the right process.
	sharesWitness bool
}

// NewKeepalive returns the Keepalive of a stream that has just been opened. witness returns when the peer's
// process was last heard on another connection, or the zero time. It must not block.
func NewKeepalive(witness func() time.Time) *Keepalive {
	return &Keepalive{witness: witness, receivedAt: time.Now()}
}

// Tick is called twice a second. It reports whether a heartbeat must be sent, and what that must say.
func (k *Keepalive) Tick() (due, witnessed bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.askWitnessLocked()
	witnessed = time.Since(k.witnessedAt) < witnessTimeout
	mayOmit := witnessed && k.witnessed && k.peerWitnessed
	if mayOmit && time.Since(k.sentAt) < witnessedInterval {
		return false, true
	}
	k.sentAt = time.Now()
	k.witnessed = witnessed
	return true, witnessed
}

func (k *Keepalive) askWitnessLocked() {
	if at := k.witness(); at.After(k.witnessedAt) {
		k.witnessedAt = at
	}
}

// Received records that a message has arrived.
func (k *Keepalive) Received() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.receivedAt = time.Now()
}

// SetPeerWitnessed records what a heartbeat of the peer says.
func (k *Keepalive) SetPeerWitnessed(witnessed bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.peerWitnessed = witnessed
	k.sharesWitness = k.sharesWitness || witnessed
}

// Silence returns how long ago the peer was last heard, on the stream or by the witness.
func (k *Keepalive) Silence() time.Duration {
	k.mu.Lock()
	defer k.mu.Unlock()
	onStream := time.Since(k.receivedAt)
	if !k.sharesWitness {
		return onStream
	}
	k.askWitnessLocked()
	byWitness := max(time.Since(k.witnessedAt), onStream-maxWitnessedSilence)
	return min(onStream, byWitness)
}

// AwaitSilence returns true when Silence reaches timeout, or false when done is closed.
func (k *Keepalive) AwaitSilence(done <-chan struct{}, timeout time.Duration) bool {
	for {
		left := timeout - k.Silence()
		if left <= 0 {
			return true
		}
		select {
		case <-time.After(left):
		case <-done:
			return false
		}
	}
}
