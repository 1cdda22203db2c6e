package machinetest

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/internal/retry"
)

// checkInterval is the interval between the referee's checks. It is not round, so that they do not
// coincide with the machines' timers.
const checkInterval = 50*time.Millisecond + 7

// startReferee checks the invariants until stop is called.
func (w *World) startReferee() (stop func()) {
	ctx, stop := context.WithCancel(context.Background())
	w.running.Go(func() {
		for retry.Sleep(ctx, checkInterval) {
			w.check()
		}
	})
	w.running.Go(func() {
		watches := map[*Site]*expiryWatch{}
		for retry.Sleep(ctx, expiryInterval) {
			w.checkExpiries(watches)
		}
	})
	return stop
}

func (w *World) check() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.checkRecordsLocked()
	for _, s := range w.Sites {
		w.checkLiveCopyLocked(s)
		w.checkCaretakersLocked(s)
	}
	for _, m := range w.Machines {
		w.checkRemovalLocked(m)
	}
}

// violationLocked fails the test. It reports each kind of violation once.
func (w *World) violationLocked(format string, args ...any) {
	if w.violations[format] {
		return
	}
	w.violations[format] = true
	text := fmt.Sprintf(format, args...)
	w.Logf("violation: %s", text)
	w.t.Errorf("at %s: %s", time.Now().UTC().Format("15:04:05.000"), text)
}

// removalDelay is how long a removal may take to reach all machines.
const removalDelay = 15 * time.Second

func (m *Machine) isRemovedLocked() bool {
	return !m.removedAt.IsZero() && time.Since(m.removedAt) > removalDelay
}

// checkRemovalLocked checks that no part of a removed machine is in the cluster.
func (w *World) checkRemovalLocked(m *Machine) {
	if !m.isRemovedLocked() || !m.Runs() {
		return
	}
	leader := w.leaderLocked()
	if leader == nil {
		return
	}
	for _, node := range leader.Node().Nodes().GetNodes() {
		if m.has(node) && node.GetState() == nodepb.Node_STATE_UP {
			w.violationLocked("machine %s was removed, but its %s is in the cluster again", m.Name, node.GetRole())
		}
	}
}

func (m *Machine) has(node *nodepb.Node) bool {
	machine, _, _ := strings.Cut(node.GetName(), ".")
	return machine == m.Name
}

// checkRequest checks that a machine's application may receive a visitor's request now.
func (w *World) checkRequest(m *Machine, s *Site) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(s.OneAtATime) == 0 {
		return
	}
	w.checkLiveCopyLocked(s)
	if s.live.holder != m {
		w.violationLocked("the application of %s on %s got a request, but does not have the live copy", s.Name, m.Name)
	}
}

// countExecution checks that only a GET is executed more than once.
func (w *World) countExecution(m *Machine, method string, request int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.executions[request] = append(w.executions[request], m.Name)
	if machines := w.executions[request]; len(machines) > 1 && method != http.MethodGet {
		w.violationLocked("one %s was executed by %v", method, machines)
	}
}

// checkLog checks that no secret was logged.
func (w *World) checkLog() {
	for _, line := range w.log.Naming(false, w.secrets...) {
		w.t.Errorf("the log contains a secret: %s", line)
	}
}
