package streaming

import "time"

// A jam counts as an overload after jamTime. It ends once no new stream has met it for as long.
const jamTime = 10 * time.Second

// A jam is a backlog of pages that wait for a full Link. It shows an overload even if no ack arrives, as when
// packets are queued for longer than their peers wait. The crowd's lock guards it.
//
// A Link that has stopped has no jam: either no new stream arrives, or the Link fails to send.
type jam struct {
	pages    int    // that wait for the Link now
	arrivals period // of the new streams that have met such a page
}

// isOverload reports whether pages wait for the Link, and new streams have met such pages for jamTime.
func (j *jam) isOverload(now time.Duration) bool {
	return j.pages > 0 && j.arrivals.lasts(jamTime, now) && j.arrivals.last-j.arrivals.first >= jamTime
}

func (j *jam) end() { j.arrivals = period{} }

// noteArrival begins or continues a jam if a new stream meets pages that wait for the Link.
func (c *crowd) noteArrival(now time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.jam.pages > 0 {
		c.jam.arrivals.extend(jamTime, now)
	}
}

// noteSendError ends a jam, because the Link is broken rather than full.
func (c *crowd) noteSendError() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.jam.end()
}
