package backend

import (
	"context"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"

	"github.com/onelease/onelease/backend/pluginwire"
	"github.com/onelease/onelease/internal/graceful"
	"github.com/onelease/onelease/internal/retry"
)

// A service manager may send SIGTERM to Onelease and its plugins together, and an operator to one plugin. Only the host
// can distinguish these, so a plugin reports the signal, and the host drains it in either case.

// unconfirmedTimeout is how long a plugin waits for Drain from a host that has not confirmed its report.
// A stopping host first waits for an idle moment.
const unconfirmedTimeout = graceful.IdleTimeout + graceful.FlushTimeout

// A termination handles a plugin's SIGTERM.
type termination struct {
	received atomic.Bool
	settled  chan struct{} // closed when the service has been canceled, or no Drain is expected anymore
}

// watchTermination catches SIGTERM from now on. Child processes would inherit signal.Ignore.
func (n *pluginNode) watchTermination(service context.Context) *termination {
	t := &termination{settled: make(chan struct{})}
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGTERM)

	go func() {
		defer close(t.settled)
		select {
		case <-signals:
		case <-service.Done():
			return
		}

		t.received.Store(true)
		if pluginwire.ReportTermination(service, n.socket, n.token) == nil {
			<-service.Done()
		} else if retry.Sleep(service, unconfirmedTimeout) {
			signal.Stop(signals)
			terminateSelf()
		}
	}()
	return t
}

// awaitDrain waits for the Drain that follows a SIGTERM. A service that handles the signal itself returns before that,
// and the host would take it for finished.
func (t *termination) awaitDrain() {
	if t.received.Load() {
		<-t.settled
	}
}

func terminateSelf() {
	if self, err := os.FindProcess(os.Getpid()); err == nil {
		_ = self.Signal(syscall.SIGTERM) // a process may always signal itself
	}
}
