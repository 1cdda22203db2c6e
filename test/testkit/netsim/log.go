package netsim

import (
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/test/testkit/logtest"
)

// maxLogLines holds several simulated hours of one machine.
const maxLogLines = 100_000

// A journal keeps the last maxLogLines lines that are written to it.
type journal struct {
	mu      sync.Mutex
	lines   []string
	written int
}

func (j *journal) Write(line []byte) (int, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if len(j.lines) < maxLogLines {
		j.lines = append(j.lines, string(line))
	} else {
		j.lines[j.written%maxLogLines] = string(line)
	}
	j.written++
	return len(line), nil
}

func (j *journal) String() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.written <= maxLogLines {
		return strings.Join(j.lines, "")
	}
	oldest := j.written % maxLogLines
	return fmt.Sprintf("%d earlier lines were discarded\n", j.written-maxLogLines) + strings.Join(j.lines[oldest:], "") + strings.Join(j.lines[:oldest], "")
}

// Logger returns the log that a failed test keeps. The network writes a line for each store, lookup and
// dropped message, and routers and sites write theirs at debug level.
func (n *Network) Logger() *slog.Logger { return n.log }

// KeepLog writes the log to a file that outlasts the test. New does that if the test fails, but cannot notice
// a goroutine that outlives the bubble.
func (n *Network) KeepLog(t testing.TB) { logtest.Keep(t, "network.log", n.journal.String()) }

// dropped logs a message that does not reach its recipient.
func (n *Network) dropped(reason string, from, to i2p.Hash, m i2np.Message) {
	attrs := []any{"reason", reason, "from", from, "to", to, "type", m.Type}
	if isForTunnel(m) {
		attrs = append(attrs, "tunnel", tunnelOf(m))
	}
	n.log.Debug("message dropped", attrs...)
}

// clock formats a time for failure messages. No simulation that needs them spans a day.
func clock(t time.Time) string { return t.UTC().Format(time.TimeOnly) }

// describeLeases returns the leases of a LeaseSet for the log.
func describeLeases(leases []i2p.Lease) string {
	var all []string
	for _, l := range leases {
		all = append(all, fmt.Sprintf("%v/%d until %s", l.Gateway, l.Tunnel, clock(l.End)))
	}
	return strings.Join(all, ", ")
}
