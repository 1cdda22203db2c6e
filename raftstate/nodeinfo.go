package raftstate

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onelease/onelease/internal/rtt"
)

// A nodeInfo holds what a Transport knows of another node.
type nodeInfo struct {
	// version is the highest format version that the node can read, as of the last connection.
	version uint32
	// heartbeat is that of the node's Preset, as of the last connection; 0 if unknown.
	heartbeat time.Duration
	// addr is the address that the node named as its own, as of the last connection; empty if unknown.
	addr      string
	roundTrip rtt.WindowedMin
	// lastContact is when the node last replied to a request that this node sent as leader. lastLog
	// is the node's last log index at that time.
	lastContact time.Time
	lastLog     uint64
	// followedAt is when the latest request was sent whose term the node has accepted.
	followedAt time.Time
}

// nodeInfos maps node IDs to their nodeInfo.
type nodeInfos struct {
	mu      sync.Mutex
	byID    map[string]nodeInfo
	replied chan struct{} // see nextReply; nil while nobody waits
}

// nextReply returns a channel that is closed once recordReply has been called again.
func (c *nodeInfos) nextReply() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.replied == nil {
		c.replied = make(chan struct{})
	}
	return c.replied
}

func (c *nodeInfos) get(id string) nodeInfo {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.byID[id]
}

func (c *nodeInfos) update(id string, change func(*nodeInfo)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byID == nil {
		c.byID = map[string]nodeInfo{}
	}
	info := c.byID[id]
	change(&info)
	c.byID[id] = info
}

// recordReply records a follower's reply to AppendEntries. The reply's LastLog does not include the
// entries of the request.
func (c *nodeInfos) recordReply(id raft.ServerID, sentAt time.Time, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) {
	last := resp.LastLog
	if n := len(args.Entries); n > 0 && resp.Success {
		last = args.Entries[n-1].Index
	}

	c.update(string(id), func(info *nodeInfo) {
		info.lastContact = time.Now()
		info.lastLog = last
		if resp.Term <= args.Term && sentAt.After(info.followedAt) {
			info.followedAt = sentAt
		}
		if c.replied != nil {
			close(c.replied)
			c.replied = nil
		}
	})
}

// roundTripWindow is how long a round trip counts at least. The shortest one is the distance, since
// the others include the time that a node was busy.
const roundTripWindow = time.Minute

// processStart is the origin of the times that a rtt.WindowedMin takes.
var processStart = time.Now()

// recordRoundTrip records how long a node took to reply.
func (c *nodeInfos) recordRoundTrip(id string, took time.Duration) {
	c.update(id, func(info *nodeInfo) {
		info.roundTrip.Add(max(took, time.Microsecond), roundTripWindow, time.Since(processStart))
	})
}
