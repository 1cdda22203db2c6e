package streamservice

import (
	"fmt"
	"sync"
	"time"
)

// A Meter records when bytes arrive. The zero value is ready to use, and it is safe for concurrent
// use.
type Meter struct {
	mu     sync.Mutex
	last   time.Time
	report Report
}

// A Report holds a Meter's measurements.
type Report struct {
	Begun time.Time // when the request was sent or, for an upload, received
	Bytes int64
	First time.Duration // from the request to the first byte; 0 while there is none
	Total time.Duration // from the request to the last byte so far
	Gap   time.Duration // longest time without data, including before the first byte
	GapAt time.Duration // start of that gap, relative to the request
	// Stalls is the number of gaps of StallTime or longer.
	Stalls int
}

// StallTime is the shortest gap that a user would notice.
const StallTime = 3 * time.Second

// String formats r for logs.
func (r Report) String() string {
	return fmt.Sprintf("%d bytes in %.2f s, first after %.2f s, longest gap %.2f s from %.2f s on",
		r.Bytes, r.Total.Seconds(), r.First.Seconds(), r.Gap.Seconds(), r.GapAt.Seconds())
}

// reset restarts the Meter at the start of a request.
func (m *Meter) reset() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.last = time.Now()
	m.report = Report{Begun: m.last}
}

func (m *Meter) add(n int) {
	if n <= 0 {
		return
	}
	now := time.Now()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.report.recordGap(m.last, now)
	if m.report.Bytes == 0 {
		m.report.First = now.Sub(m.report.Begun)
	}
	m.report.Bytes += int64(n)
	m.report.Total = now.Sub(m.report.Begun)
	m.last = now
}

// recordGap records that no data arrived between from and to.
func (r *Report) recordGap(from, to time.Time) {
	d := to.Sub(from)
	if d > r.Gap {
		r.Gap, r.GapAt = d, from.Sub(r.Begun)
	}
	if d >= StallTime {
		r.Stalls++
	}
}

// Bytes returns the number of bytes received.
func (m *Meter) Bytes() int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.report.Bytes
}

// Mark resets the longest gap, so that later reports cover only the current gap and those after it.
func (m *Meter) Mark() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.report.Gap, m.report.GapAt = 0, 0
}

// Report returns the measurements up to the last byte received.
func (m *Meter) Report() Report {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.report
}

// Lasting is like Report, but counts the time since the last byte as a gap. It is for unfinished
// transfers.
func (m *Meter) Lasting() Report {
	m.mu.Lock()
	defer m.mu.Unlock()
	r := m.report
	if !r.Begun.IsZero() {
		r.recordGap(m.last, time.Now())
	}
	return r
}
