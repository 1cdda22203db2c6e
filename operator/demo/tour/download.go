package tour

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/onelease/onelease/operator/demo"
)

// sampleSize is the part of a download that arrives before the loss. Another machine can continue only a
// download that is well under way.
const sampleSize = 256 << 10

// A download is a visitor's request for the large file.
type download struct {
	visitor *visitor
	cancel  context.CancelFunc
	sampled chan struct{} // closed when sampleSize bytes have arrived
	done    chan struct{} // closed when err is set
	err     error

	mu       sync.Mutex
	missing  []byte    // the content that has yet to arrive
	lastData time.Time // or the time of restartClock
	pause    time.Duration
}

// startDownload returns when the first sampleSize bytes have arrived.
func startDownload(ctx context.Context, v *visitor, address string) (*download, error) {
	d := &download{visitor: v, missing: downloadContent(), sampled: make(chan struct{}), done: make(chan struct{})}
	ctx, d.cancel = context.WithCancel(ctx)
	go func() {
		defer close(d.done)
		if err := d.fetch(ctx, address); err != nil {
			d.err = fmt.Errorf("%w: after %d bytes of the download: %w", demo.ErrBroken, d.received(), err)
		}
	}()
	select {
	case <-d.sampled:
	case <-d.done:
		if d.err != nil {
			d.close()
			return nil, d.err
		}
	}
	return d, nil
}

func (d *download) fetch(ctx context.Context, address string) error {
	response, err := d.visitor.get(ctx, address, downloadPath)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if _, err := io.CopyN(d, response.Body, sampleSize); err != nil {
		return err
	}
	close(d.sampled)
	_, err = io.CopyN(d, response.Body, downloadSize-sampleSize)
	return err
}

// Write compares the next bytes with the file's.
func (d *download) Write(data []byte) (int, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	missing, isIntact := bytes.CutPrefix(d.missing, data)
	if !isIntact {
		return 0, errors.New("received corrupt data")
	}
	d.missing = missing
	d.pause = max(d.pause, time.Since(d.lastData))
	d.lastData = time.Now()
	return len(data), nil
}

func (d *download) received() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return downloadSize - len(d.missing)
}

// restartClock forgets the pauses so far.
func (d *download) restartClock() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lastData = time.Now()
	d.pause = 0
}

// wait returns the longest pause once the download has ended.
func (d *download) wait() (pause time.Duration, err error) {
	<-d.done
	return d.pause, d.err
}

func (d *download) close() {
	d.cancel()
	<-d.done
}

var _ io.Writer = (*download)(nil)
