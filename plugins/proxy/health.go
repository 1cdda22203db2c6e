package proxy

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"syscall"
)

// health logs when the target fails and when it recovers, rather than once for each visitor.
type health struct {
	log      *slog.Logger
	failed   atomic.Bool
	failures chan struct{} // signaled when the target may be failing, to trigger a health check
	// unhealthy is the result of the last health check.
	unhealthy atomic.Bool
	// suspected is true if a request has failed or stalled since the target last served a visitor.
	// served counts the HTTP responses that were not server errors, or the reads from a TCP target.
	suspected atomic.Bool
	served    atomic.Uint64
	silence   silence
}

func (h *health) triggerCheck() {
	select {
	case h.failures <- struct{}{}:
	default:
	}
}

// suspect records that a visitor's request has failed or stalled. That only triggers a check, since
// anybody can request a page that fails.
func (h *health) suspect() {
	h.suspected.Store(true)
	h.triggerCheck()
}

// recordResponse records the status of an HTTP target's response to a visitor.
func (h *health) recordResponse(status int) {
	if status >= http.StatusInternalServerError {
		h.suspect()
		return
	}
	h.recordServed()
}

func (h *health) recordServed() {
	h.served.Add(1)
	h.suspected.Store(false)
	if !h.unhealthy.Load() {
		h.recordSuccess()
	}
}

func (h *health) recordFailure(err error) {
	level := slog.LevelError
	if h.failed.Swap(true) {
		level = slog.LevelDebug
	} else {
		h.triggerCheck()
	}
	h.log.Log(context.Background(), level, explainFailure(err), "err", err)
}

// explainFailure returns a message that states the likely cause of a target's failure and suggests a fix.
func explainFailure(err error) string {
	var (
		certificate *tls.CertificateVerificationError
		record      tls.RecordHeaderError
		handshake   handshakeError
		check       checkError
	)
	switch {
	case errors.Is(err, errNoReaction):
		return "the target is silent although its port is open: check the application and its log"
	case errors.As(err, &check):
		return "the target fails its health check: check the application and its log, or the setting check-path"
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
