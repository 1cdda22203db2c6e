package backend

import "time"

// ReportHealth reports the health of a Service. A nil err means healthy; otherwise err should
// explain why the Service cannot serve and how to fix that. New visitors then go to a healthy
// backend, if there is one, and open streams continue. "onelease up" and "onelease backend" show
// the error, and report that they are not ready until it is cleared.
//
// A Node keeps only the latest report, so Services that share a Node should repeat an error every
// few seconds. ReportHealth returns false if node does not support reports. It is safe for
// concurrent use.
func ReportHealth(node Node, err error) (supported bool) {
	reporter, ok := node.(interface{ ReportHealth(error) })
	if ok {
		reporter.ReportHealth(err)
	}
	return ok
}

// HasFailover reports whether other backends may take over node's visitors. If so, a Service should
// check its health every few seconds.
func HasFailover(node Node) bool {
	n, ok := node.(interface{ HasFailover() bool })
	return ok && n.HasFailover()
}

// A service that fails within relapseWindow of a recovery must then stay healthy for recoveryDelay
// before it counts as healthy. Otherwise a service that keeps crashing would move visitors back and
// forth.
const (
	relapseWindow = time.Minute
	recoveryDelay = 15 * time.Second
)

// health is the reported health of a Host's services. It is guarded by Host.mu.
type health struct {
	err           error
	flapping      bool
	recoveredAt   time.Time
	recoveryTimer *time.Timer // nil unless a recovery is pending
}

// HasFailover reports whether other backends may take over the Host's visitors.
func (h *Host) HasFailover() bool { return h.cfg.Name != "" || h.cfg.Failover }

// Health returns the reason why visitors should go to other backends, or nil if the Host is
// healthy.
func (h *Host) Health() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.health.err
}

// ReportHealth records the health of the Host's services. See the function ReportHealth.
func (h *Host) ReportHealth(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch s := &h.health; {
	case err != nil && s.err == nil:
		s.err, s.flapping = err, time.Since(s.recoveredAt) < relapseWindow
		h.updateShareLocked()
	case err != nil:
		if s.recoveryTimer != nil {
			s.recoveryTimer.Stop()
		}
		s.err, s.recoveryTimer = err, nil
	case s.err == nil || s.recoveryTimer != nil:
	case !s.flapping:
		h.recoverLocked()
	default:
		var timer *time.Timer
		timer = time.AfterFunc(recoveryDelay, func() {
			h.mu.Lock()
			defer h.mu.Unlock()
			if s.recoveryTimer == timer {
				h.recoverLocked()
			}
		})
		s.recoveryTimer = timer
	}
}

func (h *Host) recoverLocked() {
	h.health = health{recoveredAt: time.Now()}
	h.updateShareLocked()
}
