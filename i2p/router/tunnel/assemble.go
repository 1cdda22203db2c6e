package tunnel

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
)

// assembleTimeout is how long an incomplete message is kept while its remaining fragments arrive.
// Fragments are sent back to back on one path, so the round-trip time does not matter.
const assembleTimeout = 10 * time.Second

// An assembler reassembles messages at the end of a tunnel. Fragments may arrive in any order and
// more than once. It is not safe for concurrent use.
type assembler struct {
	deliver func(target, i2np.Message)
	// limit is how many fragments, of about a kilobyte each, are kept for unfinished messages.
	// shared, if not nil, is the remaining budget of all assemblers together.
	limit  int
	shared *atomic.Int64
	// incomplete, if not nil, counts the messages that are abandoned.
	incomplete *atomic.Uint64

	storedFragments int
	partials        map[uint32]*partial // by message ID
	lastExpiry      time.Time           // when expire last ran
}

// A partial is a message of which some fragments are still missing.
type partial struct {
	to        target
	startedAt time.Time
	fragments [maxFragments]struct {
		*fragmentBuffer
		size int
	}
	received  int // fragments received
	size      int // total fragments; 0 until the last has arrived
	maxNumber int // highest fragment number received
}

// Buffers for stored fragments, and for a message during delivery.
type (
	fragmentBuffer [payloadMax]byte
	messageBuffer  [maxFragments * payloadMax]byte
)

var (
	fragmentPool = sync.Pool{New: func() any { return new(fragmentBuffer) }}
	messagePool  = sync.Pool{New: func() any { return new(messageBuffer) }}
)

// read handles the decrypted tunnel message b, and delivers complete messages. Their bodies are
// valid only during delivery.
func (a *assembler) read(b []byte) error {
	const paddingAt = dataOffset + checksumSize
	padding := bytes.IndexByte(b[paddingAt:messageSize], 0)
	if padding < 0 {
		return fmt.Errorf("tunnel message without payload: %w", i2p.ErrInvalid)
	}
	start := paddingAt + padding + 1
	if checksum(b, start) != [checksumSize]byte(b[dataOffset:]) {
		return fmt.Errorf("tunnel message with a wrong checksum: %w", i2p.ErrInvalid)
	}
	for b = b[start:messageSize:messageSize]; len(b) > 0; {
		f, n, err := parseFragment(b)
		if err != nil {
			return err
		}
		b = b[n:]
		if f.fragmented {
			err = a.put(f)
		} else {
			err = a.parse(f.to, f.data)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (a *assembler) parse(to target, b []byte) error {
	m, err := i2np.Parse(b)
	if err != nil {
		return fmt.Errorf("from a tunnel: %w", err)
	}
	a.deliver(to, m)
	return nil
}

type fragment struct {
	to         target // set only in a first fragment
	fragmented bool
	id         uint32
	number     int
	last       bool
	data       []byte
}

var errShortFragment = fmt.Errorf("tunnel message: fragment: %w", i2p.ErrTruncated)

// parseFragment reads the instructions and the fragment at the start of b, and returns their size.
func parseFragment(b []byte) (f fragment, size int, err error) {
	flag, n := b[0], 1
	if flag&flagFollowing != 0 {
		f.fragmented = true
		f.number = int(flag >> 1 & (maxFragments - 1))
		f.last = flag&flagLast != 0
		if f.number == 0 {
			return f, 0, fmt.Errorf("tunnel message: a following fragment with number 0: %w", i2p.ErrInvalid)
		}
	} else {
		f.to.delivery = delivery(flag >> deliveryShift & 3)
		f.fragmented = flag&flagFragmented != 0
		switch f.to.delivery {
		case toTunnel:
			if len(b) < n+4+i2p.HashSize {
				return f, 0, errShortFragment
			}
			f.to.tunnel = binary.BigEndian.Uint32(b[n:])
			f.to.router = i2p.Hash(b[n+4:])
			n += 4 + i2p.HashSize
		case toRouter:
			if len(b) < n+i2p.HashSize {
				return f, 0, errShortFragment
			}
			f.to.router = i2p.Hash(b[n:])
			n += i2p.HashSize
		case toEnd:
		default:
			return f, 0, fmt.Errorf("tunnel message: delivery %d: %w", f.to.delivery, i2p.ErrInvalid)
		}
	}
	if f.fragmented {
		if len(b) < n+4 {
			return f, 0, errShortFragment
		}
		f.id = binary.BigEndian.Uint32(b[n:])
		n += 4
	}
	if len(b) < n+2 {
		return f, 0, errShortFragment
	}
	data := int(binary.BigEndian.Uint16(b[n:]))
	if n += 2; len(b) < n+data {
		return f, 0, errShortFragment
	}
	f.data = b[n : n+data : n+data]
	return f, n + data, nil
}

// put stores a fragment, or delivers the message if that completes it.
func (a *assembler) put(f fragment) error {
	p := a.partials[f.id]
	if p == nil {
		now := time.Now()
		if now.Sub(a.lastExpiry) > assembleTimeout {
			a.expire(now)
		}
		if a.partials == nil {
			a.partials = map[uint32]*partial{}
		}
		p = &partial{startedAt: now}
		a.partials[f.id] = p
	}
	if (p.size > 0 && f.number >= p.size) || (f.last && f.number < p.maxNumber) {
		a.drop(f.id, p)
		return fmt.Errorf("tunnel message: fragments cannot belong to the same message: %w", i2p.ErrInvalid)
	}
	slot := &p.fragments[f.number]
	if slot.fragmentBuffer != nil {
		return nil // duplicate
	}
	if f.number == 0 {
		p.to = f.to
	}
	if f.last {
		p.size = f.number + 1
	}
	p.maxNumber = max(p.maxNumber, f.number)
	slot.fragmentBuffer = fragmentPool.Get().(*fragmentBuffer)
	slot.size = copy(slot.fragmentBuffer[:], f.data)
	p.received++
	a.storedFragments++
	if a.shared != nil {
		a.shared.Add(-1)
	}
	if p.received != p.size {
		a.makeRoom(f.id)
		return nil
	}
	b := messagePool.Get().(*messageBuffer)
	defer messagePool.Put(b)
	n := 0
	for _, f := range p.fragments[:p.size] {
		n += copy(b[n:], f.fragmentBuffer[:f.size])
	}
	to := p.to
	a.drop(f.id, p)
	return a.parse(to, b[:n])
}

func (a *assembler) abandon(id uint32, p *partial) {
	if a.incomplete != nil {
		a.incomplete.Add(1)
	}
	a.drop(id, p)
}

func (a *assembler) drop(id uint32, p *partial) {
	for _, f := range p.fragments[:p.maxNumber+1] {
		if f.fragmentBuffer != nil {
			fragmentPool.Put(f.fragmentBuffer)
		}
	}
	a.storedFragments -= p.received
	if a.shared != nil {
		a.shared.Add(int64(p.received))
	}
	delete(a.partials, id)
}

// makeRoom drops random unfinished messages while too many fragments are stored, sparing the newest
// message if possible. During a flood, a random subset of the messages still completes.
func (a *assembler) makeRoom(newest uint32) {
	tooMany := func() bool { return a.storedFragments > a.limit || (a.shared != nil && a.shared.Load() < 0) }
	for id, p := range a.partials {
		if !tooMany() {
			return
		}
		if id != newest {
			a.abandon(id, p)
		}
	}
	if tooMany() {
		a.abandon(newest, a.partials[newest])
	}
}

// expire drops messages whose remaining fragments have not arrived in time.
func (a *assembler) expire(now time.Time) {
	a.lastExpiry = now
	for id, p := range a.partials {
		if now.Sub(p.startedAt) > assembleTimeout {
			a.abandon(id, p)
		}
	}
}

// close drops all unfinished messages.
func (a *assembler) close() {
	for id, p := range a.partials {
		a.abandon(id, p)
	}
}
