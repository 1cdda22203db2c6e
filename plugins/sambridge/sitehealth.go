package sambridge

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/onelease/onelease/backend/healthcheck"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/retry"
)

// A SiteStatus describes the use of Config.Site.
type SiteStatus struct {
	// Ports holds nil for each port on which the program listens, and otherwise the reason why its
	// visitors should go elsewhere. It is never empty. See backend.ReportPortHealth.
	Ports map[uint16]error
	// UnusedOptions names the options of the site's session that have no effect.
	UnusedOptions []string
	// OtherSessions is the number of sessions with other keys.
	OtherSessions int
}

var (
	errNoProgram    = errors.New("no SAM session has the site's keys")
	errNotListening = errors.New("the SAM program is not listening: its session has no ACCEPT or FORWARD")
	errNotAccepting = errors.New("the SAM program has stopped accepting streams")
	errBusy         = errors.New("the SAM program has open streams, and keeps further visitors waiting")
)

// SiteStatus returns a snapshot. It is cheap enough to be polled.
func (b *Bridge) SiteStatus() SiteStatus {
	status := SiteStatus{Ports: map[uint16]error{}}
	for _, s := range b.sessions.all() {
		if !s.onSite() {
			if s.primary == nil {
				status.OtherSessions++
			}
			continue
		}
		if serves, err := s.portHealth(); serves {
			status.Ports[s.ListenPort] = cmp.Or(status.Ports[s.ListenPort], err) // streams and datagrams may share a number
		}
	}

	b.site.mu.Lock()
	defer b.site.mu.Unlock()
	reason := errNoProgram
	if b.site.borrower != nil {
		reason = errNotListening
		status.UnusedOptions = slices.Clone(b.site.unused)
	}
	if b.site.refusal != nil {
		reason = fmt.Errorf("%w; last refusal: %w", reason, b.site.refusal)
	}
	if len(status.Ports) == 0 {
		status.Ports[0] = reason
	}
	return status
}

// portHealth reports whether s has ever listened on its port, and if so why it does not now.
func (s *session) portHealth() (serves bool, err error) {
	if s.Style == styleStream {
		serves, err = s.backlog.health()
		if err != nil {
			return serves, err
		}
		return serves, s.pages.health()
	}
	return s.Style.isDatagram(), nil
}

// acceptTimeout is how long a program may leave a visitor waiting, or be idle without an ACCEPT, before
// it counts as not listening. One that is busy with a stream while nobody waits is healthy.
const acceptTimeout = 2 * time.Second

// health implements session.portHealth.
func (d *backlog) health() (serves bool, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case d.activeAt.IsZero():
		return false, nil
	case d.ln == nil:
		return true, errNotListening
	case d.forward != nil:
		return true, d.forward.health()
	case len(d.accepts) > 0:
		return true, nil
	}

	keepsWaiting := !d.waitingSince.IsZero() && time.Since(d.waitingSince) > acceptTimeout
	idle := d.accepted == 0 && time.Since(d.activeAt) > acceptTimeout
	switch {
	case idle && time.Since(d.streamEndedAt) < healthcheck.WorkTimeout: // its visitor may have left early
		return true, healthcheck.MarkBusy(errNotAccepting)
	case idle:
		return true, errNotAccepting
	case keepsWaiting: // that must not move the one live copy
		return true, healthcheck.MarkBusy(errBusy)
	}
	return true, nil
}

// countAccepted changes the number of open streams that came from an ACCEPT.
func (d *backlog) countAccepted(delta int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.accepted += delta
	d.activeAt = time.Now()
	if delta < 0 {
		d.streamEndedAt = d.activeAt
	}
}

// waiting returns the number of streams that wait for an ACCEPT.
func (d *backlog) waiting() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.streams)
}

func (f *forward) health() error {
	failure := f.failure.Load()
	if failure == nil {
		return nil
	}
	err := fmt.Errorf("the server of the SAM program's FORWARD is unreachable: %w", *failure)
	if timeout, ok := errors.AsType[net.Error](err); ok && timeout.Timeout() { // visitors may have filled its queue
		return healthcheck.MarkBusy(err)
	}
	return err
}

const forwardProbeInterval = time.Second

// noteFailure marks the Site's forward as failed until its server accepts a connection. Visitors go
// elsewhere meanwhile, so the bridge has to try by itself.
func (f *forward) noteFailure(err error) {
	if !f.s.onSite() || !f.failure.CompareAndSwap(nil, &err) {
		return
	}
	go func() {
		defer f.failure.Store(nil)
		for retry.Sleep(f.s.ctx, forwardProbeInterval) && !f.stopped.Load() {
			nc, err := f.dial()
			if err == nil {
				f.finishProbe(nc)
				return
			}
			f.failure.Store(&err)
		}
	}()
}

// finishProbe makes a probe look like an empty stream from the site itself, which the server can parse.
func (f *forward) finishProbe(nc net.Conn) {
	defer nc.Close()
	if !f.silent {
		self := i2p.NewAddr(f.s.Hosted.Keys().Destination, 0)
		nc.SetWriteDeadline(time.Now().Add(forwardTimeout))
		nc.Write(appendPeerLine(nil, self, f.s.ListenPort, f.minor))
	}
}
