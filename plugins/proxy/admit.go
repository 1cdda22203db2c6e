package proxy

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/onelease/onelease/i2p"
)

// A refusal is why a limit keeps a request from the target.
type refusal struct {
	status int
	reason string    // for the log; empty if the visitor has caused it by failing
	until  time.Time // when it ends, if that is known
}

var (
	refusedSize    = &refusal{status: http.StatusRequestEntityTooLarge, reason: "the body exceeds max-body"}
	refusedMemory  = &refusal{status: http.StatusServiceUnavailable, reason: "the memory for bodies is full, and max-uploads is reached"}
	refusedQueue   = &refusal{status: http.StatusServiceUnavailable, reason: "max-requests was reached for longer than response-timeout"}
	refusedVisitor = &refusal{status: http.StatusTooManyRequests, reason: "a visitor has reached max-per-remote"}
	refusedBroken  = &refusal{status: http.StatusBadRequest}
)

func (h *handler) refuse(w http.ResponseWriter, why *refusal) {
	if why.reason != "" {
		h.refusals.note(h.health.log, "requests refused", why.reason)
	}
	writeErrorUntil(w, why.status, why.until)
}

// checkLimits applies the limits that need only a request's header.
func (h *handler) checkLimits(r *http.Request, visitor i2p.Hash) *refusal {
	limits := h.limits()
	if limits.MaxBody >= 0 && r.ContentLength > int64(limits.MaxBody) {
		return refusedSize
	}
	if !strings.EqualFold(r.Method, http.MethodPost) {
		return nil
	}
	if setting, until := h.posts.admit(visitor, limits); setting != "" {
		return &refusal{http.StatusTooManyRequests, setting + " is exceeded", until}
	}
	return nil
}

// awaitTurn reads r's body as far as necessary, and waits until the target has room. The caller must
// call answered when the target has responded or failed, and may call it again.
func (h *handler) awaitTurn(w http.ResponseWriter, r *http.Request, visitor i2p.Hash) (answered func(), _ *refusal) {
	limits := h.limits()
	if limits.MaxBody >= 0 {
		r.Body = http.MaxBytesReader(w, r.Body, int64(limits.MaxBody))
	}
	ctx, cancel := context.WithCancelCause(r.Context())
	defer cancel(nil)
	buffer := h.newBodyBuffer(w, visitor, cancel)
	if err := buffer.fill(ctx, r); err != nil {
		buffer.release()
		return nil, refusalFor(err)
	}
	if buffer.broken { // the visitor is gone, but the target is to get what has arrived
		ctx, cancel = context.WithCancelCause(context.WithoutCancel(ctx))
		defer cancel(nil)
		buffer.commit()
	}
	if limits.ResponseTimeout > 0 {
		defer time.AfterFunc(time.Duration(limits.ResponseTimeout), func() { cancel(errQueueTimeout) }).Stop()
	}
	defer time.AfterFunc(queueWarningDelay, func() { h.refusals.note(h.health.log, "requests delayed", "max-requests is reached") }).Stop()
	leave := h.queue.enter(ctx, visitor, h.history.Since(visitor))
	if leave == nil {
		buffer.release()
		return nil, refusalFor(context.Cause(ctx))
	}
	buffer.commit()
	return func() {
		leave()
		buffer.release()
	}, nil
}

// queueWarningDelay is the wait for a turn that is worth logging.
const queueWarningDelay = time.Second

var errQueueTimeout = errors.New("the request's turn has not come in time")

func refusalFor(err error) *refusal {
	switch {
	case errors.As(err, new(*http.MaxBytesError)):
		return refusedSize
	case errors.Is(err, errNoRoom):
		return refusedMemory
	case errors.Is(err, errQueueTimeout):
		return refusedQueue
	}
	return refusedBroken
}
