package ssu2

import (
	"slices"
	"time"

	"github.com/onelease/onelease/i2p/router/transport"
)

const (
	// These constants limit the memory for incomplete messages, in bytes. When a peer exceeds its
	// limit, its oldest message is dropped. While the total exceeds maxReassembly, the limit per
	// peer is minPeerReassembly.
	maxPeerReassembly = 512 << 10
	minPeerReassembly = 8 << 10
	maxReassembly     = 16 << 20
	// fragmentOverhead is charged for each fragment, so that tiny ones are bounded too.
	fragmentOverhead  = 256
	reassemblyTimeout = 15 * time.Second
)

// A reassemblyBudget is shared by all peers.
type reassemblyBudget struct {
	used      int
	abandoned uint64 // number of incomplete messages dropped
}

// A reassembly holds the incomplete messages from one peer.
type reassembly struct {
	budget   *reassemblyBudget
	partials []*partial // oldest first
	used     int
}

type partial struct {
	id        uint32
	startedAt time.Time
	fragments []fragment // ascending
	size      int
}

type fragment struct {
	number int
	last   bool
	data   []byte
}

// add copies a fragment, and returns the message with its short header if that completes it.
func (r *reassembly) add(id uint32, f fragment, now time.Time) []byte {
	i := len(r.partials) - 1
	for i >= 0 && r.partials[i].id != id {
		i--
	}
	if i < 0 {
		i, r.partials = len(r.partials), append(r.partials, &partial{id: id, startedAt: now})
	}
	p := r.partials[i]
	at, duplicate := slices.BinarySearchFunc(p.fragments, f, func(a, b fragment) int { return a.number - b.number })
	if duplicate {
		return nil
	}
	f.data = slices.Clone(f.data)
	p.fragments = slices.Insert(p.fragments, at, f)
	p.size += len(f.data)
	r.charge(len(f.data) + fragmentOverhead)

	if p.size > messageHeader+transport.MaxBody {
		r.abandon(i)
	} else if end := p.fragments[len(p.fragments)-1]; end.last && end.number == len(p.fragments)-1 {
		r.remove(i)
		message := make([]byte, 0, p.size)
		for _, f := range p.fragments {
			message = append(message, f.data...)
		}
		return message
	}
	for r.used > maxPeerReassembly || (r.used > minPeerReassembly && r.budget.used > maxReassembly) {
		r.abandon(0)
	}
	return nil
}

// expire drops old messages, and returns when to call it again, or zero.
func (r *reassembly) expire(now time.Time) time.Time {
	for len(r.partials) > 0 {
		if due := r.partials[0].startedAt.Add(reassemblyTimeout); now.Before(due) {
			return due
		}
		r.abandon(0)
	}
	return time.Time{}
}

func (r *reassembly) clear() {
	for len(r.partials) > 0 {
		r.abandon(len(r.partials) - 1)
	}
}

func (r *reassembly) charge(n int) {
	r.used += n
	r.budget.used += n
}

func (r *reassembly) remove(i int) {
	r.charge(-r.partials[i].size - len(r.partials[i].fragments)*fragmentOverhead)
	r.partials = slices.Delete(r.partials, i, i+1)
}

func (r *reassembly) abandon(i int) {
	r.remove(i)
	r.budget.abandoned++
}
