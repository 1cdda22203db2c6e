package plugin

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"sync/atomic"

	"github.com/onelease/onelease/backend/plugindata"
)

// If a plugin's data is replicated, no byte, end of a stream, dial or packet leaves it before all of its writes until then
// are committed. The host's own requests are exempt.

// readAhead is how much of a stream or a port is read while its gate waits, in bytes. All of that shares the next wait.
const readAhead = 256 << 10

// A gate holds the output of one process back. A nil gate holds nothing.
type gate struct {
	keeper plugindata.Keeper
	// ctx is canceled once the process's writes may be discarded.
	ctx   context.Context
	close context.CancelFunc
	// isCommitted means that the process has exited, and that the keeper has had all of its writes.
	isCommitted atomic.Bool
}

// newGate returns the gate for a new process.
func (s *Supervisor) newGate() *gate {
	keeper := s.store.Keeper()
	if keeper == nil || s.node == nil { // without a node, it only describes itself
		return nil
	}

	g := &gate{keeper: keeper}
	g.ctx, g.close = context.WithCancel(s.closing)
	return g
}

// await returns nil once all that the process has sent so far may leave.
func (g *gate) await() error {
	if g == nil || g.isCommitted.Load() {
		return nil
	}

	err := g.keeper.Await(g.ctx)
	if err == nil {
		err = g.ctx.Err()
	}
	if err != nil {
		return fmt.Errorf("replicate the plugin's writes: %w", err)
	}
	return nil
}

var errDataLost = errors.New("this machine has lost the replicated data during the trial")

// lost returns an error once the process's uncommitted writes are gone, since another checkout has begun.
func (g *gate) lost() error {
	if g == nil {
		return nil
	}
	if err := g.keeper.Err(); err != nil {
		return fmt.Errorf("%w (%w): apply again", errDataLost, err)
	}
	return nil
}

// shut refuses all further output.
func (g *gate) shut() {
	if g != nil {
		g.close()
	}
}

// suspendReplication commits what the stopped processes have left, and then nothing until the next one is activated.
func (s *Supervisor) suspendReplication(ctx context.Context) error {
	keeper := s.store.Keeper()
	if keeper == nil {
		return nil
	}
	if err := keeper.Suspend(ctx); err != nil {
		return fmt.Errorf("replicate the data before its release: %w", err)
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	for _, i := range s.instances {
		if i.gate != nil && i.gate.keeper == keeper && i.gate.ctx.Err() == nil {
			i.gate.isCommitted.Store(true)
		}
	}
	return nil
}

// A parcel is the result of one read of a plugin's output.
type parcel[T any] struct {
	value T
	size  int   // in bytes
	err   error // that of the read, which ends the output
}

// gated yields each parcel of read, with the result of a call of await that has begun after its arrival. It calls read
// on another goroutine, until that fails or the loop ends.
func gated[T any](read func() parcel[T], await func() error) iter.Seq2[parcel[T], error] {
	return func(yield func(parcel[T], error) bool) {
		arrivals, done := make(chan parcel[T]), make(chan struct{})
		defer close(done)
		go readParcels(read, arrivals, done)

		var waiting []parcel[T]
		for {
			if len(waiting) == 0 {
				waiting = append(waiting, <-arrivals)
			}
			passing := waiting
			var err error
			waiting, err = collectDuring(await, arrivals)
			for _, p := range passing {
				if !yield(p, err) || p.err != nil {
					return
				}
			}
		}
	}
}

func readParcels[T any](read func() parcel[T], arrivals chan<- parcel[T], done <-chan struct{}) {
	for {
		p := read()
		select {
		case arrivals <- p:
		case <-done:
			return
		}
		if p.err != nil {
			return
		}
	}
}

// collectDuring calls await, and returns the parcels that have arrived meanwhile, up to readAhead.
func collectDuring[T any](await func() error, arrivals <-chan parcel[T]) (collected []parcel[T], err error) {
	const overhead = 256 // limits the number of small parcels
	result := make(chan error, 1)
	go func() { result <- await() }()

	for size := 0; size < readAhead; {
		select {
		case p := <-arrivals:
			collected = append(collected, p)
			size += p.size + overhead
		case err := <-result:
			return collected, err
		}
	}
	return collected, <-result
}

// copyGated is like copyCounted from the plugin to the stream, for an instance with a gate. The plugin's end passes that too.
func (p *pipe) copyGated(count *atomic.Uint64) (readErr, writeErr error) {
	await := func() error {
		p.writing.Store(true)
		defer p.writing.Store(false)
		return p.i.gate.await()
	}

	for data, err := range gated(func() parcel[[]byte] { return readParcel(p.conn) }, await) {
		if err != nil {
			reset(p.stream)
			return nil, err
		}
		if data.size > 0 {
			if _, err := p.Write(data.value); err != nil {
				return nil, err
			}
			count.Add(uint64(data.size))
		}
		readErr = data.err
	}
	return readErr, nil
}

func readParcel(from io.Reader) parcel[[]byte] {
	buffer := buffers.Get().(*[32 << 10]byte)
	defer buffers.Put(buffer)

	n, err := from.Read(buffer[:])
	return parcel[[]byte]{bytes.Clone(buffer[:n]), n, err}
}
