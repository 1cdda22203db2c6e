package ratchet

import (
	"slices"
	"time"

	"github.com/onelease/onelease/i2p/noise"
)

const (
	// firstWindow and maxWindow are the initial and maximum number of messages that we listen for
	// beyond the last received message, as in i2pd.
	firstWindow = 24
	maxWindow   = 800
	// idleWindow is how far ahead we listen for a peer that has been silent for idleAfter. It is
	// the maximum that the specification requires.
	idleWindow = 160
	idleAfter  = time.Minute
	// maxLate is how many overtaken messages are still accepted.
	maxLate = 400
	// cheapSkip is how many messages may be skipped without being rate limited.
	cheapSkip = 64
	// markSpacing is the number of messages between the positions that the tag chain can be rewound
	// to.
	markSpacing = 64
	// replyTags is how many replies to one New Session message are accepted.
	replyTags = 32
)

// An inbound is a tag set whose messages we receive. The lock of its session
// guards it.
type inbound struct {
	session   *Session
	pair      *pair      // nil if this set receives New Session Replies
	initiator *initiator // for replies: the New Session message that they answer

	slot  uint32 // index in tagIndex.sets
	id    int
	root  [32]byte // root key for the next tag set
	chain chain    // NextKey is the number after the highest one received
	// ahead has the tags of the messages from chain.NextKey to chain.NextTag.
	ahead      tagQueue
	marks      []mark
	late       []lateMessage
	receivedAt time.Time
	// replaced is set once the peer has the keys of the next set.
	replaced bool
	// heard is the number of its messages that this process has opened.
	heard int
}

// isYoung reports whether a stock router would ignore a request to replace the set. The development
// branches of December 2026 do: Java I2P before it has opened 128 messages (RatchetSKM.java), and i2pd
// before message number 1,600 (ECIESX25519AEADRatchetSession.cpp, HandleNextKey).
func (in *inbound) isYoung() bool { return in.heard < 128 || in.next() <= 1600 }

// A mark is an earlier position of the chain of tags. The first mark is at or
// before chain.NextKey.
type mark struct {
	number uint16
	tag    [32]byte
}

// A lateMessage has been overtaken by one with a higher number.
type lateMessage struct {
	number uint16
	tag    uint64
	key    [32]byte
}

// window returns how many messages to listen for after message n of a tag set.
func window(set, n int) int {
	if set > 0 {
		return maxWindow
	}
	return min(firstWindow+n/2, maxWindow)
}

func (in *inbound) next() int { return int(in.chain.NextKey) }

// listen extends the window to lookahead messages after the last received message.
func (in *inbound) listen(index *tagIndex, lookahead int) {
	for end := min(in.next()+lookahead, maxMessages); int(in.chain.NextTag) < end; {
		number := int(in.chain.NextTag)
		if len(in.marks) == 0 || number%markSpacing == 0 {
			in.marks = append(in.marks, mark{in.chain.NextTag, in.chain.Tag})
		}
		tag := in.chain.nextTag()
		in.ahead.push(tag)
		index.add(in, number, tag)
	}
}

// shrink drops the tags of all but the next lookahead messages, with which an idle peer would
// resume. listen derives the dropped tags again.
func (in *inbound) shrink(index *tagIndex, lookahead int) {
	tags := in.ahead.tags()
	if len(tags) <= lookahead {
		return
	}
	for _, tag := range tags[lookahead:] {
		index.remove(in, tag)
	}
	end := in.next() + lookahead
	in.ahead = tagQueue{buf: slices.Clone(tags[:lookahead])}
	at := len(in.marks) - 1
	for int(in.marks[at].number) > end {
		at--
	}
	in.chain.Tag = in.marks[at].tag
	in.chain.NextTag = in.marks[at].number
	for int(in.chain.NextTag) < end {
		in.chain.nextTag()
	}
	in.marks = slices.Clone(in.marks[:at+1])
}

// position returns the chain as it was before the next message, or slightly earlier.
func (in *inbound) position() chain {
	c := in.chain
	if len(in.marks) > 0 {
		c.Tag = in.marks[0].tag
		c.NextTag = in.marks[0].number
	}
	return c
}

// skipTo discards the messages before number n.
func (in *inbound) skipTo(index *tagIndex, n int) {
	for in.next() < min(n, maxMessages) {
		in.listen(index, 1)
		index.remove(in, in.ahead.pop())
		in.chain.nextKey()
	}
	in.forgetMarks()
}

// forgetMarks drops the marks that position no longer needs.
func (in *inbound) forgetMarks() {
	for len(in.marks) > 1 && int(in.marks[1].number) <= in.next() {
		in.marks = slices.Delete(in.marks, 0, 1)
	}
}

// expects reports whether the message at offset n of the window has the given tag and has not
// arrived yet.
func (in *inbound) expects(n int, tag uint64) bool {
	tags := in.ahead.tags()
	return n < len(tags) && tags[n] == tag
}

// replied records that reply n to a New Session message has arrived.
func (in *inbound) replied(index *tagIndex, n int) {
	tags := in.ahead.tags()
	index.remove(in, tags[n])
	tags[n] = 0
}

// stop removes the set from the index.
func (in *inbound) stop(index *tagIndex) {
	for _, tag := range in.ahead.tags() {
		index.remove(in, tag)
	}
	for _, m := range in.late {
		index.remove(in, m.tag)
	}
	in.ahead = tagQueue{}
	in.late = nil
	index.leave(in)
}

// open decrypts message number n in place. On failure the set is unchanged, because an observer of
// a message can send a forged one with the same tag.
func (in *inbound) open(index *tagIndex, n int, message []byte) ([]byte, error) {
	tag := tagOf(message)
	if n < in.next() {
		return in.openLate(index, n, message)
	}
	if !in.expects(n-in.next(), tag) {
		return nil, ErrReplay // received while we waited for the session's lock
	}
	chain := in.chain
	for int(chain.NextKey) < n {
		chain.nextKey()
	}
	key := chain.nextKey()
	plain, err := noise.Open(message[tagSize:tagSize], &key, uint64(n), message[tagSize:], message[:tagSize])
	if err != nil {
		return nil, err
	}
	for in.next() < n {
		m := lateMessage{number: in.chain.NextKey, tag: in.ahead.pop()}
		m.key = in.chain.nextKey()
		in.late = append(in.late, m)
	}
	in.ahead.pop()
	in.chain.Key = chain.Key
	in.chain.NextKey = chain.NextKey
	in.forgetMarks()
	index.remove(in, tag)
	in.listen(index, window(in.id, n))
	in.forget(index, max(0, len(in.late)-maxLate))
	return plain, nil
}

func (in *inbound) openLate(index *tagIndex, n int, message []byte) ([]byte, error) {
	i, ok := slices.BinarySearchFunc(in.late, n, func(m lateMessage, n int) int { return int(m.number) - n })
	if !ok || in.late[i].tag != tagOf(message) {
		return nil, ErrReplay
	}
	plain, err := noise.Open(message[tagSize:tagSize], &in.late[i].key, uint64(n), message[tagSize:], message[:tagSize])
	if err != nil {
		return nil, err
	}
	index.remove(in, tagOf(message))
	in.late = slices.Delete(in.late, i, i+1)
	return plain, nil
}

// forget drops the oldest n late messages.
func (in *inbound) forget(index *tagIndex, n int) {
	for _, m := range in.late[:n] {
		index.remove(in, m.tag)
	}
	in.late = slices.Delete(in.late, 0, n)
}

// forgetBefore drops the late messages with numbers below n.
func (in *inbound) forgetBefore(index *tagIndex, n int) {
	count := 0
	for count < len(in.late) && int(in.late[count].number) < n {
		count++
	}
	in.forget(index, count)
}

// A tagQueue is a queue that reuses its memory.
type tagQueue struct {
	buf   []uint64
	first int
}

func (q *tagQueue) tags() []uint64 { return q.buf[q.first:] }

func (q *tagQueue) push(tag uint64) {
	if len(q.buf) == cap(q.buf) && q.first > len(q.buf)/8 {
		q.buf = q.buf[:copy(q.buf, q.tags())]
		q.first = 0
	}
	q.buf = append(q.buf, tag)
}

func (q *tagQueue) pop() uint64 {
	q.first++
	return q.buf[q.first-1]
}
