package demo

import (
	"context"
	"fmt"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/simnet"
)

// StreamsReport summarizes the outcomes of the visitors' downloads.
type StreamsReport struct {
	Opened int `json:"opened"`
	// Survived counts the downloads that completed although their router or frontend was lost or
	// drained.
	Survived int `json:"survived"`
	// Broken counts the downloads that failed although they could have survived a loss, or were not
	// affected by one.
	Broken int `json:"broken"`
	// Unreachable counts the downloads that lost their router and cannot continue on stock routers,
	// because their visitor's LeaseSet is not in the netDB.
	Unreachable int `json:"unreachable"`
	// BackendLost counts the downloads that failed because their backend was killed.
	BackendLost int   `json:"backend_lost,omitempty"`
	Bytes       int64 `json:"bytes"`
	// HashOK is set if all received bytes match those sent, including in incomplete downloads.
	HashOK bool `json:"hash_ok"`
}

// downloading returns the clients that download. There are none if a plugin serves.
func (w *world) downloading() []*client {
	if w.probes != nil {
		return nil
	}
	return w.clients
}

// streams summarizes the current state of the downloads.
func (w *world) streams() StreamsReport {
	s := StreamsReport{HashOK: true}
	for _, c := range w.downloading() {
		c.download.addTo(&s)
	}
	return s
}

// moveTimeout is how long a stranded visitor may take to move after a loss. Its session must be two
// minutes old for another router to take it over, and a session ping must follow.
const moveTimeout = simnet.TakeoverAge + 30*time.Second

// finishTimeout is how long unaffected downloads may take after the last request.
const finishTimeout = 15 * time.Second

// awaitStreams waits for the downloads, including those whose sessions must first become old enough
// to move.
func (r *run) awaitStreams(ctx context.Context) error {
	until := time.Now().Add(finishTimeout)
	for _, e := range r.events {
		if last := e.at.Add(moveTimeout); last.After(until) {
			until = last
		}
	}
	for !r.world.downloadsFinished() && time.Now().Before(until) {
		if err := r.watch(ctx, time.Now().Add(pollInterval)); err != nil {
			return err
		}
	}
	return nil
}

func (w *world) downloadsFinished() bool {
	for _, c := range w.downloading() {
		if !c.download.finished() {
			return false
		}
	}
	return true
}

// noteLosses marks the downloads whose member is the target of e. If e is a drain, those downloads
// continue to be served.
func (r *run) noteLosses(e *event) {
	for _, c := range r.world.downloading() {
		if !c.servedBy(e.leases) {
			continue
		}
		_, found := r.world.network.Lookup(c.remote.Destination().Hash())
		c.download.recordLoss(e.report.Kind != killDrain && !found)
	}
}

// servedBy reports whether the given leases make up most of the LeaseSet that the visitor sends to.
// For a per-router LeaseSet, they make up all of it.
func (c *client) servedBy(leases []i2p.Lease) bool {
	raw, _ := c.remote.LeaseSet(c.hash)
	ls, _, err := i2p.ParseLeaseSet2(raw)
	if err != nil {
		return false
	}
	n := 0
	for _, l := range ls.Leases {
		for _, other := range leases {
			if l.SameTunnel(other) {
				n++
			}
		}
	}
	return 2*n > len(ls.Leases)
}

// stalledDownloads returns the number of stalled downloads, and the time until the youngest of their
// sessions can be taken over.
func (w *world) stalledDownloads(now time.Time) (streams int, left time.Duration) {
	for _, c := range w.downloading() {
		if !c.download.stalled(now) {
			continue
		}
		streams++
		if age, ok := c.remote.SessionAge(c.hash); ok {
			left = max(left, simnet.TakeoverAge-age)
		}
	}
	return streams, left
}

// streamsLine describes the state of the downloads in a few words.
func (w *world) streamsLine(now time.Time) string {
	s := w.streams()
	waiting, left := w.stalledDownloads(now)
	line := fmt.Sprintf("streams: %d opened, %.1f MB", s.Opened, float64(s.Bytes)/1e6)
	switch {
	case waiting > 0 && left > 0:
		line += fmt.Sprintf(", %d waiting until their sessions are two minutes old (%.0f s)", waiting, left.Seconds())
	case waiting > 0:
		line += fmt.Sprintf(", %d waiting", waiting)
	}
	return line
}
