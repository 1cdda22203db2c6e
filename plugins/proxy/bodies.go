package proxy

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/admission"
	"github.com/onelease/onelease/internal/retry"
)

// Many servers occupy one of a few workers with a request while its body arrives. The proxy therefore
// reads a small body before it uses the target. A large or slow one is an upload, of which only MaxUploads
// are passed on as they arrive, so that the target can refuse them early. The others keep arriving into
// memory, and wait only when that is short.
const (
	smallBodySize = 256 << 10
	slowBodyDelay = 3 * time.Second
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
	broken bool // the body has ended early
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
	isUpload := r.ContentLength > smallBodySize || b.h.limits().MaxUploads == noLimit
	if isUpload && b.beginUpload() {
		r.Body = uploadBody{r.Body, r.Body, b.endUpload}
		return nil
	}
	r.Header.Del("Expect") // net/http answers it when the body is read

	source := &readAhead{from: r.Body}
	err := b.read(ctx, source, r.ContentLength)
	switch {
	case err == io.EOF:
		r.Body = io.NopCloser(&b.chunks)
		if !exchangeOf(r).hasTrailers() { // they need chunks
			r.ContentLength = b.size
			r.TransferEncoding = nil
		}
		return nil
	case err == nil:
	case errors.Is(context.Cause(ctx), errNoRoom):
		return errNoRoom
	case refusalFor(err) == refusedBroken && b.size >= minChunk: // enough to be worth resuming
		b.broken = true
		source.err = err
	default:
		return err
	}
	r.Body = uploadBody{io.MultiReader(&b.chunks, source), r.Body, b.endUpload}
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

// read keeps a body of that length in memory. It returns io.EOF at its end, and nil once it has become an
// upload.
func (b *bodyBuffer) read(ctx context.Context, source *readAhead, length int64) (err error) {
	slow := time.NewTicker(slowBodyDelay)
	defer slow.Stop()
	var free []byte // the rest of the last chunk
	for b.size != length {
		if len(free) == 0 {
			free, err = b.nextChunk(ctx, length)
			if free == nil {
				return err
			}
			b.chunks = append(b.chunks, free[:0])
		}

		select {
		case <-slow.C:
			if b.beginUpload() {
				return nil
			}
			continue
		case <-source.begin(free):
		}
		n, err := source.Read(free)
		last := &b.chunks[len(b.chunks)-1]
		*last = (*last)[:len(*last)+n]
		free = free[n:]
		b.size += int64(n)
		if err != nil {
			return err
		}
		if cause := context.Cause(ctx); errors.Is(cause, errNoRoom) {
			return cause
		}
	}
	return io.EOF
}

// A readAhead is a Reader whose next read can be awaited together with other events.
type readAhead struct {
	from io.Reader
	done chan struct{} // nil unless a read has begun, and its data has not been taken
	data []byte
	err  error
}

// begin starts a read into p, unless one has begun. The channel is closed once Read will not block.
func (r *readAhead) begin(p []byte) <-chan struct{} {
	if r.done == nil {
		r.done = make(chan struct{})
		go func() {
			defer close(r.done)
			n, err := r.from.Read(p)
			r.data, r.err = p[:n], err
		}()
	}
	return r.done
}

func (r *readAhead) Read(p []byte) (n int, err error) {
	if r.done == nil {
		if r.err != nil {
			return 0, r.err
		}
		return r.from.Read(p)
	}

	<-r.done
	n = copy(p, r.data)
	r.data = r.data[n:]
	if len(r.data) > 0 {
		return n, nil
	}
	r.done = nil
	return n, r.err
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
