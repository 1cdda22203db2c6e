package clustertest

import "time"

// maxSmallSegment is the size of the largest segment that passes BlockLarge, in bytes.
const maxSmallSegment = 1400

// BlockLarge stalls each connection from one machine to another at its first large segment, until Heal. A path with
// a wrong MTU does that.
func (n *LAN) BlockLarge(from, to string) { n.losesLarge.Store([2]string{from, to}, true) }

// awaitPassage returns once a segment of that size may pass.
func (n *LAN) awaitPassage(from, to string, size int) {
	for size > maxSmallSegment {
		if _, isLost := n.losesLarge.Load([2]string{from, to}); !isLost {
			return
		}
		time.Sleep(retransmitInterval)
	}
}
