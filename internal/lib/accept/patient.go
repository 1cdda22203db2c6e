package accept

import (
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// fullPause is the longest wait between two attempts while a limit is reached.
	fullPause = time.Second
	// sayEvery is the time between two lines in the log about the limit.
	sayEvery = time.Minute
)

// Patient returns ln with an Accept that waits, in place of failing, while this process or the
// machine has no more files for connections. Clients are served once others have gone. The log
// names the limit, since http.Server and others do not.
func Patient(ln net.Listener, log *slog.Logger) net.Listener {
	return &patient{Listener: ln, log: log, closed: make(chan struct{})}
}

type patient struct {
	net.Listener
	log    *slog.Logger
	said   atomic.Int64 // when the log last named the limit, in Unix nanoseconds
	closed chan struct{}
	once   sync.Once
}

// Accept implements net.Listener.
func (p *patient) Accept() (net.Conn, error) {
	for pause := 10 * time.Millisecond; ; pause = min(2*pause, fullPause) {
		nc, err := p.Listener.Accept()
		cure := cureFor(err)
		if cure == "" {
			return nc, err
		}
		p.logError(cure, err)
		select {
		case <-p.closed:
			return nil, net.ErrClosed
		case <-time.After(pause):
		}
	}
}

func (p *patient) logError(cure string, err error) {
	now, said := time.Now(), p.said.Load()
	if said != 0 && now.Sub(time.Unix(0, said)) < sayEvery || !p.said.CompareAndSwap(said, now.UnixNano()) {
		return
	}
	p.log.Error("no connection can be taken, clients wait: "+cure, "listener", p.Addr().String(), "open-files-limit", maxFiles(), "err", err)
}

// cureFor returns the cure for an error that is a limit of the machine, and "" for others.
func cureFor(err error) string {
	switch {
	case errors.Is(err, syscall.EMFILE):
		return "this process has as many files open as it may; raise LimitNOFILE= of its systemd unit, or ulimit -n before it starts"
	case errors.Is(err, syscall.ENFILE):
		return "all processes together have as many files open as they may; raise the sysctl fs.file-max"
	case errors.Is(err, syscall.ENOBUFS), errors.Is(err, syscall.ENOMEM):
		return "the system has no memory for it; give it more, or end other programs"
	}
	return ""
}

// Close implements net.Listener.
func (p *patient) Close() error {
	p.once.Do(func() { close(p.closed) })
	return p.Listener.Close()
}
