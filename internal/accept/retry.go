package accept

import (
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/onelease/onelease/internal/retry"
)

const (
	// maxRetryDelay is the maximum delay between attempts while a resource is exhausted.
	maxRetryDelay = time.Second
	// logInterval is the minimum time between log messages about the exhaustion.
	logInterval = time.Minute
)

// WithRetry wraps ln so that Accept waits instead of failing while the process or system is out of
// file descriptors or memory. Waiting clients are served once others disconnect. The listener logs
// which limit was reached, since http.Server and others do not.
func WithRetry(ln net.Listener, log *slog.Logger) net.Listener {
	return &retryListener{Listener: ln, log: log, closed: make(chan struct{})}
}

type retryListener struct {
	net.Listener
	log        *slog.Logger
	lastLogged atomic.Int64 // time of the last log message, in Unix nanoseconds
	closed     chan struct{}
	once       sync.Once
}

// Accept implements net.Listener.
func (p *retryListener) Accept() (net.Conn, error) {
	backoff := retry.Backoff{Min: 10 * time.Millisecond, Max: maxRetryDelay}
	for {
		nc, err := p.Listener.Accept()
		hint := hintFor(err)
		if hint == "" {
			return nc, err
		}
		p.logError(hint, err)
		select {
		case <-p.closed:
			return nil, net.ErrClosed
		case <-time.After(backoff.Next()):
		}
	}
}

func (p *retryListener) logError(hint string, err error) {
	now := time.Now()
	last := p.lastLogged.Load()
	if (last != 0 && now.Sub(time.Unix(0, last)) < logInterval) || !p.lastLogged.CompareAndSwap(last, now.UnixNano()) {
		return
	}
	p.log.Error("cannot accept connections, clients are waiting: "+hint, "listener", p.Addr().String(), "open-files-limit", maxFiles(), "err", err)
}

// hintFor returns a suggested fix if err indicates resource exhaustion, and "" otherwise.
func hintFor(err error) string {
	switch {
	case errors.Is(err, syscall.EMFILE):
		return "the process has reached its open file limit; raise LimitNOFILE= in its systemd unit, or ulimit -n before starting it"
	case errors.Is(err, syscall.ENFILE):
		return "the system has reached its open file limit; raise the sysctl fs.file-max"
	case errors.Is(err, syscall.ENOBUFS), errors.Is(err, syscall.ENOMEM):
		return "the system is out of memory; add memory or stop other programs"
	}
	return ""
}

// Close implements net.Listener.
func (p *retryListener) Close() error {
	p.once.Do(func() { close(p.closed) })
	return p.Listener.Close()
}
