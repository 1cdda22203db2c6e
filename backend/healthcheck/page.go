package healthcheck

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"regexp"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/internal/memconn"
)

// UserAgent identifies a check's request.
const UserAgent = "onelease-check"

// ErrClosed means that an application has closed a check's connection without a response.
var ErrClosed = errors.New("GET /: the connection was closed without a response")

var statusLine = regexp.MustCompile(`^HTTP/1\.[01] ([1-5]\d\d)`)

// Status returns the status of the HTTP response that begins with b, or 0 if b is something else.
func Status(b []byte) int {
	m := statusLine.FindSubmatch(b)
	if m == nil {
		return 0
	}
	status, _ := strconv.Atoi(string(m[1]))
	return status
}

// A Stream is an application's end of the connection that RequestPage makes.
type Stream struct {
	*memconn.Conn
	Site net.Addr
}

// LocalAddr returns s.Site.
func (s Stream) LocalAddr() net.Addr { return s.Site }

// RemoteAddr returns s.Site too, since applications may require a visitor.
func (s Stream) RemoteAddr() net.Addr { return s.Site }

// RequestPage requests / of an application that deliver passes a new Stream to. The page may also be refused
// or missing.
func RequestPage(ctx context.Context, site net.Addr, host string, deliver func(Stream)) error {
	return Failure(RequestStatus(ctx, site, host, deliver))
}

// RequestStatus is like RequestPage, but returns the result of GetStatus.
func RequestStatus(ctx context.Context, site net.Addr, host string, deliver func(Stream)) (int, error) {
	conn, far := memconn.Pair(host)
	defer conn.Close()
	deliver(Stream{far, site})
	return GetStatus(ctx, conn, host)
}

// GetStatus requests / on a connection that the caller has opened, and closes. The status is 0 if another
// protocol has responded.
func GetStatus(ctx context.Context, conn net.Conn, host string) (int, error) {
	defer context.AfterFunc(ctx, func() { conn.SetDeadline(time.Now()) })()
	fmt.Fprintf(conn, "GET / HTTP/1.1\r\nHost: %s\r\nUser-Agent: %s\r\nConnection: close\r\n\r\n", host, UserAgent)

	lines := bufio.NewScanner(conn)
	for informational := false; lines.Scan(); informational = true {
		status := Status(lines.Bytes())
		isOtherProtocol := status == 0 && !informational
		if status >= http.StatusOK || isOtherProtocol {
			return status, nil
		}
	}
	if ctx.Err() != nil {
		return 0, ErrNoResponse
	}
	return 0, ErrClosed
}

// Failure returns the error of GetStatus, or one for a server error.
func Failure(status int, err error) error {
	if err == nil && status >= http.StatusInternalServerError {
		return fmt.Errorf("GET /: status %d", status)
	}
	return err
}

// Run calls Check, and passes each result to report, until ctx is canceled.
func (m *Monitor) Run(ctx context.Context, check func() Check, report func(error)) {
	for {
		err := m.Check(ctx, check())
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			err = fmt.Errorf("the application does not serve pages: %w", err)
		}
		report(err)

		select {
		case <-ctx.Done():
			return
		case <-m.Wakeups():
		case <-time.After(m.Due(RequestInterval)):
		}
	}
}

// WatchStream follows a stream of an unknown protocol, and sets spokeHTTP if that is HTTP. The caller passes
// the application's first bytes to responded, and calls end after the stream.
func (m *Monitor) WatchStream(spokeHTTP *atomic.Bool) (responded func([]byte), end func()) {
	work := m.Begin()
	// If the stream ends without a response, the timer still fires.
	stall := time.AfterFunc(StallTimeout, func() {
		if spokeHTTP.Load() {
			m.Suspect()
		}
	})

	answered := false
	responded = func(first []byte) {
		answered = true
		stall.Stop()
		if status := Status(first); status != 0 {
			spokeHTTP.Store(true)
			m.Responded(status)
		}
	}
	return responded, func() {
		if answered {
			work.End()
		} else {
			work.Abandon()
		}
	}
}
