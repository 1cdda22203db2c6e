package host

import "github.com/onelease/onelease/backend"

// Duty implements the method that backend.DutyOf calls.
func (h *Host) Duty() backend.Duty {
	h.mu.Lock()
	defer h.mu.Unlock()
	duty := backend.Duty{Chosen: h.mayServe(), Drained: h.drained, Unhealthy: h.health.err() != nil}
	duty.OneAtATime = h.deadline.at.Load() != nil
	if f := h.cfg.Fence; f != nil {
		duty.Candidate = f.Candidate.Load() && !duty.Chosen
	}
	return duty
}

// SetDrained sends new visitors to other backends, or undoes that. Unlike SetWeight it keeps the
// weight, and HTTP services close the connections that visitors keep open. A backend of a cluster
// calls it by itself.
func (h *Host) SetDrained(drained bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.drained != drained {
		h.drained = drained
		h.updateShareLocked()
	}
}

// SetLacksData sends new visitors to other backends, because only those have the site's data, or undoes that. A backend
// of a cluster calls it by itself.
func (h *Host) SetLacksData(lacks bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.lacksData != lacks {
		h.lacksData = lacks
		h.updateShareLocked()
	}
}

// Drained reports whether SetDrained has taken effect, and no stream is left.
func (h *Host) Drained() bool { return h.Duty().Drained && h.transport.hasWeight(0) && h.Idle() }
