package proxy

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/lib/retry"
	"github.com/onelease/onelease/internal/protocol/admission"
)

// Many servers occupy one of a few workers with a request while its body arrives. The proxy therefore
// reads a small body before it uses the target. A larger one is an upload, of which only MaxUploads are
// passed on as they arrive, so that the target can refuse them early. The others keep arriving into
// memory, and wait only when that is short.
const (
	smallBodySize = 256 << 10
	bodyMemory    = 64 << 20
	// Memory is taken in growing chunks, so that a visitor must send about as much as it holds.
	minChunk, maxChunk = 4 << 10, 64 << 10
	// A body that finds neither memory nor a place among the uploads tries again every
	// bodyRetryInterval, for up to bodyWaitTimeout.
	bodyRetryInterval = time.Second
	bodyWaitTimeout   = 5 * time.Minute
)

var errNoRoom = errors.New("no room for the request's body")

// A counter limits concurrent activities.
type counter struct {
	mu     sync.Mutex
	active int
}

// begin reports whether another one is within limit, and counts it if so. Below 1 there is no limit.
func (c *counter) begin(limit int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if limit > 0 && c.active >= limit {
		return false
	}
	c.active++
	return true
}

func (c *counter) end() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.active--
}

// A bodyBuffer holds the part of a request's body that arrives before the target is used.
type bodyBuffer struct {
	h      *handler
	hold   *admission.Hold
	chunks net.Buffers
	size   int64
	// endUpload frees the body's place among the uploads, if it has one.
	endUpload func()

	mu        sync.Mutex
	interrupt func() // nil once the request can no longer be displaced
}

// newBodyBuffer returns an empty buffer. If another visitor displaces it, cancel is called.
func (h *handler) newBodyBuffer(w http.ResponseWriter, visitor i2p.Hash, cancel context.CancelCauseFunc) *bodyBuffer {
	b := &bodyBuffer{h: h, endUpload: func() {}}
	b.interrupt = func() {
		cancel(errNoRoom)
		_ = http.NewResponseController(w).SetReadDeadline(time.Now())
	}
	b.hold = h.bodies.Hold(visitor, func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		if b.interrupt != nil {
			b.interrupt()
		}
	})
	return b
}

// commit ends the time in which the request can be displaced.
func (b *bodyBuffer) commit() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.interrupt = nil
}

// release frees the memory and the place among the uploads. It may be called more than once.
func (b *bodyBuffer) release() {
	b.commit()
	b.hold.Release()
	b.endUpload()
}

// fill reads r's body until it is complete or may be passed on as it arrives, and replaces it by one
// that starts from the beginning.
func (b *bodyBuffer) fill(ctx context.Context, r *http.Request) error {
	if r.ContentLength == 0 {
		return nil
	}
	// Such a visitor lets the target refuse an upload before it sends anything.
	asksFirst := r.ContentLength > smallBodySize && strings.EqualFold(r.Header.Get("Expect"), "100-continue")
	if asksFirst && b.beginUpload() {
		return nil
	}
	r.Header.Del("Expect") // net/http answers it when the body is read
	for b.size != r.ContentLength {
		chunk, err := b.nextChunk(ctx, r.ContentLength)
		if err != nil {
			return err
		}
		if chunk == nil {
			r.Body = uploadBody{io.MultiReader(&b.chunks, r.Body), r.Body, b.endUpload}
			return nil
		}
		err = b.read(ctx, r.Body, chunk)
		if err == io.EOF {
			break
		}
		if err != nil {
			return err
		}
	}
	r.Body, r.ContentLength, r.TransferEncoding = io.NopCloser(&b.chunks), b.size, nil
	return nil
}

func (b *bodyBuffer) beginUpload() bool {
	if !b.h.uploads.begin(b.h.limits().MaxUploads) {
		return false
	}
	b.endUpload = sync.OnceFunc(b.h.uploads.end)
	return true
}

// nextChunk returns memory for the next part of a body of that length, which is negative if unknown. It
// returns nil if the body has become an upload instead.
func (b *bodyBuffer) nextChunk(ctx context.Context, length int64) ([]byte, error) {
	n := min(max(b.size, minChunk), maxChunk)
	if length > 0 {
		n = min(n, length-b.size)
	}
	for waited := time.Duration(0); waited < bodyWaitTimeout; waited += bodyRetryInterval {
		switch {
		case b.size < smallBodySize && b.hold.Grow(int(n)):
			return make([]byte, n), nil
		case b.beginUpload():
			return nil, nil
		case b.hold.GrowIfSpare(int(n)):
			return make([]byte, n), nil
		case !retry.Sleep(ctx, bodyRetryInterval):
			return nil, context.Cause(ctx)
		}
	}
	return nil, errNoRoom
}

// read fills chunk and keeps it. It returns io.EOF at the end of the body.
func (b *bodyBuffer) read(ctx context.Context, from io.Reader, chunk []byte) (err error) {
	filled := 0
	for filled < len(chunk) && err == nil && ctx.Err() == nil {
		var n int
		n, err = from.Read(chunk[filled:])
		filled += n
	}
	b.chunks = append(b.chunks, chunk[:filled])
	b.size += int64(filled)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// An uploadBody calls done once it has been read, since the target may take long to respond.
type uploadBody struct {
	io.Reader
	io.Closer
	done func()
}

func (b uploadBody) Read(p []byte) (int, error) {
	n, err := b.Reader.Read(p)
	if err != nil {
		b.done()
	}
	return n, err
}
