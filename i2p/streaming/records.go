package streaming

import (
	"sync"
	"time"
)

const (
	// saveDelay is the delay before a stream's record is saved.
	saveDelay = 5 * time.Millisecond
	// maxRecords is the maximum number of streams with a record. Each takes 400 bytes or more.
	maxRecords = 4096
)

// records keeps a record of each open stream, using Config.Save. The records are written
// asynchronously.
type records struct {
	save    func(id uint32, record []byte) // nil if records are disabled
	writeMu sync.Mutex                     // acquired before mu

	mu      sync.Mutex
	saved   map[uint32]bool
	changes map[uint32]*orphan // records to save; a nil value deletes the record
	closed  bool
}

// opened schedules saving a stream's record. It is called when the stream opens, and again once its
// peer knows our ID.
func (r *records) opened(st *Stream) {
	if r.save == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.saved[st.id] || len(r.saved)+len(r.changes) < maxRecords {
		r.changeLocked(st.id, st.asOrphanLocked())
	}
}

// has reports whether a stream has a record.
func (r *records) has(id uint32) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.saved[id]
}

// put replaces a stream's record without saveDelay, since the stream may wait for that.
func (r *records) put(id uint32, o *orphan) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.changeLocked(id, o)
	go r.write()
}

// forget leaves a stream's record to another backend.
func (r *records) forget(id uint32) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.saved, id)
	delete(r.changes, id)
}

// ended deletes the record of a stream, if it has one.
func (r *records) ended(id uint32) {
	if r.save == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.saved[id] {
		r.changeLocked(id, nil)
	} else {
		delete(r.changes, id)
	}
}

func (r *records) changeLocked(id uint32, o *orphan) {
	if r.closed {
		return
	}
	if r.changes == nil {
		r.changes = make(map[uint32]*orphan)
		time.AfterFunc(saveDelay, r.write)
	}
	r.changes[id] = o
}

// write saves the pending changes.
func (r *records) write() {
	r.writeMu.Lock()
	defer r.writeMu.Unlock()
	r.mu.Lock()
	changes := r.changes
	r.changes = nil
	for id, o := range changes {
		if o != nil && !o.Released {
			r.saved[id] = true
		} else {
			delete(r.saved, id)
		}
	}
	r.mu.Unlock()

	for id, o := range changes {
		if o == nil {
			r.save(id, nil)
			continue
		}
		r.save(id, o.Bytes())
		if o.onSaved != nil {
			o.onSaved()
		}
	}
}

// close writes the pending changes and keeps the remaining records, because the resets that a
// closing Stack sends may be lost.
func (r *records) close() {
	if r.save == nil {
		return
	}
	r.write()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = true
}

// adopt registers the records of an earlier process as saved, so that they can be deleted later.
func (r *records) adopt(saved map[uint32][]byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id := range saved {
		r.saved[id] = true
	}
}
