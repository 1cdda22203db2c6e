package clustermember

import (
	"cmp"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/onelease/onelease/internal/memconn"
)

// Another cluster that calls this machine's port may be the one that the machine belongs to. Such a call is not
// authenticated, so after ConfirmFounding it causes only a warning.

// foreignCallLifetime is how long a call counts. A cluster repeats it within seconds: see maxCallInterval.
const foreignCallLifetime = time.Minute

const foreignCallHint = "if this machine has lost its directory, it serves without the sites' privacy, blocks and data: " +
	`stop it, and let it join as "A failed disk" in docs/recovery.md shows; ` +
	"if only the address is reused, remove its former machine from that cluster; if the caller belongs to this cluster, check both clocks"

// A balancerListener remembers the last call from another cluster.
type balancerListener struct {
	*memconn.Listener
	log    *slog.Logger
	called chan struct{} // closed at the first call

	mu       sync.Mutex
	caller   string // its host
	calledAt time.Time
}

// ObserveForeignCall is called by the balancer, for a member of another cluster. It logs the first of a series of calls.
func (l *balancerListener) ObserveForeignCall(from net.Addr) {
	host, _, _ := net.SplitHostPort(from.String())
	host = cmp.Or(host, from.String())

	l.mu.Lock()
	previous := l.calledAt
	l.caller = host
	l.calledAt = time.Now()
	l.mu.Unlock()

	if previous.IsZero() {
		close(l.called)
	}
	if time.Since(previous) >= foreignCallLifetime {
		l.log.Warn("another cluster is calling this machine as its member", "from", host, "hint", foreignCallHint)
	}
}

// lastForeignCall returns the zero time unless another cluster has called.
func (l *balancerListener) lastForeignCall() (host string, at time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.caller, l.calledAt
}

// OtherClusterWarning returns "" unless another cluster is calling this machine.
func (m *Machine) OtherClusterWarning() string {
	host, at := m.port.balancer.lastForeignCall()
	if time.Since(at) >= foreignCallLifetime {
		return ""
	}
	return "another cluster has a member at this address, and is calling it from " + host + "; " + foreignCallHint
}
