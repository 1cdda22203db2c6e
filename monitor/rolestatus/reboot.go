package rolestatus

import (
	"errors"
	"fmt"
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
