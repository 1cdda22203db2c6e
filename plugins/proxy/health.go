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

	"github.com/onelease/onelease/backend/healthcheck"
)

// health logs when the target fails and when it recovers, rather than once for each visitor.
type health struct {
	healthcheck.Monitor
	log    *slog.Logger
	failed atomic.Bool
	// unhealthy is the result of the last health check. congested means that its connection timed out.
	unhealthy, congested atomic.Bool
	silence              silence
	refusal              lastRefusal // only for a UDP target
}

// recordResponse records the status of an HTTP target's response to a visitor.
func (h *health) recordResponse(status int) {
	h.Responded(status)
	if status < http.StatusInternalServerError && !h.unhealthy.Load() {
		h.recordSuccess()
	}
}

// recordConnection records that the target has taken a connection. If its queue was full, that has moved.
func (h *health) recordConnection() {
	if h.congested.Load() {
		h.Progressed()
	}
}

func (h *health) recordFailure(err error) {
	level := slog.LevelError
	if h.failed.Swap(true) {
		level = slog.LevelDebug
	} else {
		h.Wake()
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
	case errors.Is(err, healthcheck.ErrBusy) && !isDialError(err):
		return "the target fails its health check, but may only be busy: check its load and its log"
	case errors.Is(err, healthcheck.ErrNoResponse):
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
