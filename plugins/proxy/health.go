package proxy

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/onelease/onelease/backend"
)

// health logs when the target fails and when it recovers, rather than once for each visitor.
type health struct {
	log      *slog.Logger
	failed   atomic.Bool
	failures chan struct{} // signaled when the target starts failing, to trigger a health check
}

func (h *health) recordFailure(err error) {
	level := slog.LevelError
	if h.failed.Swap(true) {
		level = slog.LevelDebug
	} else {
		select {
		case h.failures <- struct{}{}:
		default:
		}
	}
	h.log.Log(context.Background(), level, explainFailure(err), "err", err)
}

// explainFailure returns a message that states the likely cause of a target's failure and suggests a fix.
func explainFailure(err error) string {
	var (
		certificate *tls.CertificateVerificationError
		record      tls.RecordHeaderError
		handshake   handshakeError
	)
	switch {
	case errors.As(err, &certificate):
		return "the target's certificate is not trusted: check the settings tls-ca and tls-server-name"
	case errors.As(err, &record):
		return "the target does not speak TLS: use http:// or tcp:// in the setting target"
	case errors.As(err, &handshake):
		return "the TLS handshake with the target failed: check the setting tls-server-name, and the target's log"
	case isDialError(err), errors.Is(err, syscall.ECONNREFUSED):
		return "the target does not answer: start it, or correct the setting target"
	case isTimeout(err):
		return "the target did not respond in time: check its load, or raise the setting response-timeout"
	case strings.Contains(err.Error(), "malformed"): // net/http has no error type for this
		return "the target's response is not HTTP/1: use tcp:// in the setting target, or https:// if it speaks TLS"
	}
	return "the target closed the connection without a valid response: check its log, and the scheme in the setting target"
}

func isDialError(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "dial"
}

func isTimeout(err error) bool {
	var timeout net.Error
	return errors.As(err, &timeout) && timeout.Timeout()
}

func (h *health) recordSuccess() {
	if h.failed.Load() && h.failed.Swap(false) {
		h.log.Info("target recovered")
	}
}

// Health checks are infrequent, because some servers, such as SSH, log every connection that sends
// no data.
const (
	httpCheckInterval = time.Minute
	tcpCheckInterval  = 10 * time.Minute
	downCheckInterval = 5 * time.Second
	// failoverInterval is both the interval and the timeout of health checks if another backend can
	// take over the visitors.
	failoverInterval = 2 * time.Second
)

// runHealthChecks checks whether the target accepts connections, immediately and then periodically until ctx
// is canceled, and reports the results to node. Without these checks, only visitors would notice a
// failure.
func (p *proxy) runHealthChecks(ctx context.Context, node backend.Node) {
	if !backend.ReportHealth(node, nil) {
		return // the node does not accept health reports
	}
	interval, timeout := httpCheckInterval, dialTimeout
	if backend.HasFailover(node) {
		interval, timeout = failoverInterval, failoverInterval
	} else if !p.target.http {
		interval = tcpCheckInterval
	}
	for {
		wait := cmp.Or(time.Duration(p.CheckInterval), interval)
		dialCtx, cancel := context.WithTimeout(ctx, timeout)
		conn, err := p.dial(dialCtx, netip.Addr{})
		cancel()
		switch {
		case ctx.Err() != nil:
			return
		case err != nil:
			p.health.recordFailure(err)
			err = fmt.Errorf("the target %s accepts no connections, so visitors see an error: %s: %w", p.Target, explainFailure(err), err)
			wait = min(wait, downCheckInterval)
		default:
			conn.Close()
			p.health.recordSuccess()
		}
		backend.ReportHealth(node, err)
		select {
		case <-ctx.Done():
			return
		case <-time.After(wait):
		case <-p.health.failures:
		}
	}
}
