package streaming

import (
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/lib/lru"
)

// replyLead is how long the SYN reply and one more packet are ahead of the others, unless they are
// acked before. A packet that a router on the way has to repeat is overtaken by later ones, and
// i2pd ends a stream at once if two packets come before the SYN reply (libi2pd/Streaming.cpp,
// HandleNextPacket: the second one sets its timer again, which runs at that moment). i2pd itself
// sends the second packet after 150 ms, and each of the next as much later.
const replyLead = 150 * time.Millisecond

// afterReplyLocked returns when the second or third packet of an accepted stream may be sent,
// 0 if it need not wait.
func (st *Stream) afterReplyLocked() time.Duration {
	if st.lossyPath && st.sent > 0 && st.una+uint32(st.sent) <= 2 {
		return st.queue.at(st.sent-1).sentAt + lossyLead
	}
	if st.sent < 2 {
		return 0
	}
	reply := st.queue.at(0)
	if reply.flags&FlagSync == 0 || reply.acked || reply.sends > 1 {
		return 0
	}
	return reply.sentAt + replyLead
}

const (
	// lossyLead separates the first three packets on a path that has recently lost or reordered some.
	// It covers one retransmission between two hops: i2pd also drops a stream whose first or second
	// packet is overtaken by 200 ms. An ack ends the wait.
	lossyLead = 700 * time.Millisecond
	// lossMemory is the lifetime of a tunnel.
	lossMemory = 10 * time.Minute
)

// lossyPeers has the time of each peer's last loss. It is per peer, so that nobody can slow others down.
type lossyPeers struct {
	mu   sync.Mutex
	last lru.Cache[i2p.Hash, time.Duration]
}

func (l *lossyPeers) has(peer i2p.Hash, now time.Duration) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	at, ok := l.last.Get(peer)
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
	l.last.Put(st.remote.Hash, now)
}
