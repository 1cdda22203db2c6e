package streaming

import (
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/lib/lru"
)

// replyLead is how long later packets are delayed after the SYN reply and the next packet, unless
// those are acked sooner. A packet that an intermediate router has to retransmit is overtaken by
// later ones, and i2pd closes a stream immediately if two packets arrive before the SYN reply
// (libi2pd/Streaming.cpp, HandleNextPacket: the second early packet triggers its close timer).
// i2pd itself sends the second packet after 150 ms, and the following ones at the same interval.
const replyLead = 150 * time.Millisecond

// afterReplyLocked returns when the second or third packet of an accepted stream may be sent,
// 0 if it need not wait.
func (st *Stream) afterReplyLocked() time.Duration {
	if !st.bundle.peer().lead {
		return 0
	}
	if st.lossyPath && st.sent > 0 && st.una+uint32(st.sent) <= 2 {
		return st.queue.at(st.sent-1).sentAt + lossyLead
	}
	if st.sent < 2 {
		return 0
	}
	reply := st.queue.at(0)
	if reply.flags&FlagSync == 0 || reply.acked || reply.transmissions > 1 {
		return 0
	}
	return reply.sentAt + replyLead
}

const (
	// lossyLead is the delay between the first three packets on a path that has recently lost or
	// reordered packets. It covers one retransmission between two hops: i2pd also drops a stream whose first or second
	// packet is overtaken by 200 ms. An ack ends the wait.
	lossyLead = 700 * time.Millisecond
	// lossMemory is how long a peer's path counts as lossy after a loss. It equals the lifetime of
	// a tunnel.
	lossMemory = 10 * time.Minute
)

// lossyPeers holds the time of each peer's last loss. It is tracked per peer, so that no peer can
// slow others down.
type lossyPeers struct {
	mu       sync.Mutex
	lastLoss lru.Cache[i2p.Hash, time.Duration]
}

func (l *lossyPeers) has(peer i2p.Hash, now time.Duration) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	at, ok := l.lastLoss.Get(peer)
	return ok && now-at < lossMemory
}

// noteLossLocked records the stream's first loss.
func (st *Stream) noteLossLocked(now time.Duration) {
	if st.sawLoss {
		return
	}
	st.sawLoss = true
	l := &st.stack.lossy
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lastLoss.Put(st.remote.Hash, now)
}
