package rolestatus

import (
	"errors"
	"fmt"
	"time"

	"github.com/onelease/onelease/i2p"
)

// ErrNeverTolerates means that no wait would make the reboot of any machine safe.
var ErrNeverTolerates = errors.New("a reboot without an outage needs a cluster with three voters")

// CheckReboot returns nil if any one machine may be rebooted now, and otherwise the reason to wait, or
// ErrNeverTolerates. o is nil without a cluster.
func (o *Overview) CheckReboot() error {
	switch {
	case o == nil:
		return ErrNeverTolerates
	case o.Tolerates == nil:
		return errors.New("no leader responds")
	case len(o.Machines) < 3:
		return fmt.Errorf("%w; this one tolerates %s", ErrNeverTolerates, o.Tolerance())
	case o.RebootAfter != nil:
		return errors.New("idle visitors may still hold older LeaseSets: " + o.rebootAdvice())
	case *o.Tolerates == 0:
		return errors.New("the cluster tolerates " + o.Tolerance())
	}
	return nil
}

// A RebootWait decides from a series of Overviews when a machine may be rebooted. A leader of an earlier release does
// not know of the leases that the last reboot has lost, so under it the cluster must tolerate a failure for as long
// as a LeaseSet lasts.
type RebootWait struct {
	// tolerantSince is when the current series of tolerant Overviews began.
	tolerantSince time.Time
	sawOldLeader  bool
}

// Check is like Overview.CheckReboot.
func (w *RebootWait) Check(o *Overview, now time.Time) error {
	if err := o.CheckReboot(); err != nil {
		w.Interrupt()
		return err
	}
	if w.tolerantSince.IsZero() {
		w.tolerantSince = now
	}

	w.sawOldLeader = w.sawOldLeader || o.lacksHistory // its successor inherits no history
	if until := w.tolerantSince.Add(i2p.MaxLeaseSetLife); w.sawOldLeader && now.Before(until) {
		return fmt.Errorf("a leader of an earlier release cannot tell which LeaseSets idle visitors hold; all have expired at %s", until.UTC().Format("15:04:05Z"))
	}
	return nil
}

// Interrupt notes that the cluster may not have tolerated a failure just now.
func (w *RebootWait) Interrupt() { w.tolerantSince = time.Time{} }
