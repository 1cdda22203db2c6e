package ssu2

import "slices"

const (
	// maxSpans bounds the gaps that a session remembers. Lost packets are sent again under new
	// numbers, so most gaps never close.
	maxSpans = 64
	// An ACK block has at most maxAckRanges ranges, and none that starts ackDepth packets back.
	maxAckRanges = 32
	ackDepth     = maxWindow
	minAckBlock  = blockHeader + 5
)

// A span is an inclusive range of packet numbers. They are signed so that arithmetic cannot wrap.
type span struct{ first, last int64 }

// A history is the set of packet numbers that a session has received.
type history struct {
	spans []span // ascending, not adjacent
	floor int64  // lower numbers are forgotten, and count as duplicates
}

// highest returns the highest packet number received, or -1 if the history is empty.
func (h *history) highest() int64 {
	if len(h.spans) == 0 {
		return -1
	}
	return h.spans[len(h.spans)-1].last
}

// above returns the index of the first span that starts after n.
func (h *history) above(n int64) int {
	i := len(h.spans)
	for i > 0 && h.spans[i-1].first > n {
		i--
	}
	return i
}

func (h *history) has(n int64) bool {
	i := h.above(n)
	return n < h.floor || (i > 0 && n <= h.spans[i-1].last)
}

// add records a number that the history does not have.
func (h *history) add(n int64) {
	i := h.above(n)
	left := i > 0 && h.spans[i-1].last == n-1
	right := i < len(h.spans) && h.spans[i].first == n+1
	switch {
	case left && right:
		h.spans[i-1].last = h.spans[i].last
		h.spans = slices.Delete(h.spans, i, i+1)
	case left:
		h.spans[i-1].last = n
	case right:
		h.spans[i].first = n
	default:
		h.spans = slices.Insert(h.spans, i, span{n, n})
		if len(h.spans) > maxSpans {
			h.floor = h.spans[0].last + 1
			h.spans = slices.Delete(h.spans, 0, 1)
		}
	}
}

// appendAck appends an ACK block of at most room bytes, if one fits.
func (h *history) appendAck(b []byte, room int) []byte {
	if len(h.spans) == 0 || room < minAckBlock {
		return b
	}
	var buf [5 + 2*maxAckRanges]byte
	i := len(h.spans) - 1
	top := h.spans[i].last
	count := min(top-h.spans[i].first, 255)
	data := append(be.AppendUint32(buf[:0], uint32(top)), byte(count))
	for next := top - count - 1; top-next < ackDepth && len(data)+2 <= min(len(buf), room-blockHeader); {
		if next < h.spans[i].first {
			if i--; i < 0 {
				break
			}
		}
		missing := min(max(next-h.spans[i].last, 0), 255)
		received := int64(0)
		if next -= missing; next <= h.spans[i].last {
			received = min(next-h.spans[i].first+1, 255)
		}
		next -= received
		data = append(data, byte(missing), byte(received))
	}
	return appendBlock(b, blockAck, data)
}

// parseAck appends the spans that an ACK block acknowledges, in descending order, up to the
// capacity of spans.
func parseAck(spans []span, data []byte) []span {
	if len(data) < 5 {
		return spans
	}
	top := int64(be.Uint32(data))
	low := top - int64(data[4])
	spans = append(spans, span{max(low, 0), top})
	for data = data[5:]; len(data) >= 2 && len(spans) < cap(spans); data = data[2:] {
		top = low - 1 - int64(data[0])
		if low = top - int64(data[1]) + 1; top >= max(low, 0) {
			spans = append(spans, span{max(low, 0), top})
		}
	}
	return spans
}
