package daemon

import (
	"context"
	"fmt"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/internal/lib/retry"
)

const healthInterval = 200 * time.Millisecond

// reportHealth periodically reports the error of the first failed service as the health of the
// whole backend. One failed service is enough, because all of a visitor's streams go to the same
// backend.
func (set *Set) reportHealth(ctx context.Context, node backend.Node) {
	for retry.Sleep(ctx, healthInterval) {
		backend.ReportHealth(node, set.health())
	}
}

func (set *Set) health() error {
	for _, u := range set.current() {
		if err := u.health(); err != nil && !u.finished.Load() {
			return fmt.Errorf("service %s: %w", u.Name, err)
		}
	}
	return nil
}

func (u *unit) health() error {
	if u.plugin != nil {
		return u.plugin.Health()
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.healthErr
}

// A healthNode is the Node of a built-in service, and receives its health reports.
type healthNode struct {
	backend.Node
	unit *unit
}

// ReportHealth implements the method that backend.ReportHealth calls.
func (n healthNode) ReportHealth(err error) {
	n.unit.mu.Lock()
	defer n.unit.mu.Unlock()
	n.unit.healthErr = err
}

// HasFailover implements the method that backend.HasFailover calls.
func (n healthNode) HasFailover() bool { return backend.HasFailover(n.Node) }
