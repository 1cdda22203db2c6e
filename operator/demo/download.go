package demo

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/i2p/streaming"
)

// downloadRate is in bytes per second.
const downloadRate = chunk * int64(time.Second/chunkInterval)

// A download is one visitor's stream, which lasts as long as the visitors send requests, together
// with its outcome.
type download struct {
	remote *simnet.Remote
	target i2p.Destination
	seed   uint64
	size   int64

	mu      sync.Mutex
	opened  bool
	bytes   int64
	last    time.Time // when data last arrived
	corrupt bool
	err     error // why it failed before completing
	done    bool
	// routerLost is set if the member that served the download was lost. unreachable is set if,
	// after that loss, no stock router can reach the visitor.
	routerLost, unreachable bool
	// backendLost is set if the backend that served it was killed.
	backendLost bool
}

// run waits until the visitor has received its first response. It then downloads until all data has
// arrived, the stream breaks or ctx is canceled.
func (d *download) run(ctx context.Context, served <-chan struct{}) {
	select {
	case <-ctx.Done():
	case <-served:
	}
	err := d.attempt(ctx)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.done = err == nil
	d.err = err
}

func (d *download) attempt(ctx context.Context) error {
	conn, err := d.remote.Stack().Dial(ctx, streaming.NewRemote(d.target), 0, downloadPort)
	if err != nil {
		return fmt.Errorf("dial: %w", err)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	d.recordData(nil, nil)
	request := binary.BigEndian.AppendUint64(nil, d.seed)
	request = binary.BigEndian.AppendUint64(request, uint64(d.size))
	if _, err := conn.Write(request); err != nil {
		return err
	}
	return d.read(conn)
}

// read compares the received bytes with those that were sent.
func (d *download) read(conn net.Conn) error {
	expected := seeded(d.seed)
	got, want := make([]byte, chunk), make([]byte, chunk)
	for left := d.size; left > 0; {
		n, err := conn.Read(got[:min(left, chunk)])
		expected.Read(want[:n])
		d.recordData(got[:n], want[:n])
		left -= int64(n)
		if err != nil && left > 0 {
			return fmt.Errorf("%d bytes missing: %w", left, err)
		}
	}
	return expectEnd(conn)
}

// expectEnd returns an error unless the stream is at EOF.
func expectEnd(conn net.Conn) error {
	n, err := conn.Read(make([]byte, 1))
	switch {
	case n > 0:
		return errors.New("received more than was requested")
	case !errors.Is(err, io.EOF):
		return fmt.Errorf("read EOF: %w", err)
	}
	return nil
}

func (d *download) recordData(got, want []byte) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.opened = true
	d.last = time.Now()
	d.bytes += int64(len(got))
	d.corrupt = d.corrupt || !bytes.Equal(got, want)
}

// recordLoss records that the member that serves the download was lost.
func (d *download) recordLoss(unreachable bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.opened && !d.done && d.err == nil {
		d.routerLost = true
		d.unreachable = d.unreachable || unreachable
	}
}

// loseBackend records that the download's backend was killed, which also breaks the stream.
func (d *download) loseBackend() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.backendLost = d.backendLost || (d.opened && !d.done && d.err == nil)
}

// stalled reports whether a download that could continue has received nothing for stallThreshold.
func (d *download) stalled(now time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.opened && !d.done && !d.unreachable && !d.backendLost && d.err == nil && now.Sub(d.last) > stallThreshold
}

// stallThreshold is how long a download may receive nothing before it counts as stalled.
const stallThreshold = time.Second

// finished reports whether the download has completed or cannot continue.
func (d *download) finished() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.done || d.err != nil || d.unreachable || d.backendLost
}

// addTo adds the download's outcome to s.
func (d *download) addTo(s *StreamsReport) {
	d.mu.Lock()
	defer d.mu.Unlock()
	s.Bytes += d.bytes
	s.HashOK = s.HashOK && !d.corrupt
	if d.opened {
		s.Opened++
	}
	switch {
	case d.done && d.routerLost:
		s.Survived++
	case d.done:
	case d.backendLost:
		s.BackendLost++
	case d.unreachable:
		s.Unreachable++
	default:
		s.Broken++
	}
}
