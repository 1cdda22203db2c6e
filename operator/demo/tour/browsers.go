package tour

import (
	"context"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/operator/demo"
	"github.com/onelease/onelease/operator/demo/tally"
)

const (
	browserCount = 4
	// readingTime is a browser's pause between two pages.
	readingTime = 500 * time.Millisecond
	// reloadDelay is how long after a loss a browser gives up the request that it had sent before.
	reloadDelay = 10 * time.Second
)

// browsers are visitors that keep loading the site's page, and count the outcomes.
type browsers struct {
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu     sync.Mutex
	each   [browserCount]browser
	sum    tally.Requests
	lossAt time.Time // zero before the loss of a machine
	err    error     // of a request that has failed without that reason
}

type browser struct {
	giveUp context.CancelFunc // cancels the latest request
	// page is the latest response. After a loss it is empty until a new request has been answered, at recoveredAt.
	page        string
	recoveredAt time.Time
}

func startBrowsers(n *network, address string) (*browsers, error) {
	ctx, cancel := context.WithCancel(context.Background())
	b := &browsers{cancel: cancel}
	for i := range b.each {
		v, err := n.newVisitor()
		if err != nil {
			b.stop()
			return nil, err
		}
		b.running.Go(func() {
			defer v.Close()
			b.browse(ctx, &b.each[i], func(ctx context.Context) (string, error) { return loadPage(ctx, v, address) })
		})
	}
	return b, nil
}

func loadPage(ctx context.Context, v *visitor, address string) (string, error) {
	response, err := v.get(ctx, address, "/")
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	return string(text), err
}

// browse loads one page after another, until ctx is canceled.
func (b *browsers) browse(ctx context.Context, one *browser, load func(context.Context) (string, error)) {
	for {
		request, giveUp := context.WithCancel(ctx)
		b.mu.Lock()
		one.giveUp = giveUp
		sentAt := time.Now()
		b.mu.Unlock()

		text, err := load(request)
		giveUp()
		if ctx.Err() != nil {
			return
		}
		b.record(one, sentAt, text, err)
		if !retry.Sleep(ctx, readingTime) {
			return
		}
	}
}

// record counts a request. A failure counts as cut only between a loss and that browser's next page.
func (b *browsers) record(one *browser, sentAt time.Time, text string, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	isRecovering := !b.lossAt.IsZero() && one.recoveredAt.IsZero()
	switch {
	case err != nil && isRecovering:
		b.sum.Add(tally.Cut)
	case err != nil:
		b.sum.Add(tally.Lost)
		b.err = fmt.Errorf("%w: %w", demo.ErrLost, err)
	case sentAt.Before(b.lossAt): // the response may have left before the loss
		b.sum.Add(tally.Answered)
	default:
		b.sum.Add(tally.Answered)
		one.page = text
		if isRecovering {
			one.recoveredAt = time.Now()
		}
	}
}

// undergo calls kill, and treats all that follows as being after a loss. It returns the time of the loss.
func (b *browsers) undergo(kill func()) time.Time {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.lossAt = time.Now()
	kill()
	for i := range b.each {
		b.each[i].page = ""
		time.AfterFunc(reloadDelay, b.each[i].giveUp)
	}
	return b.lossAt
}

// awaitPage waits until each browser shows the page of a version. It fails if a request was lost.
func (b *browsers) awaitPage(ctx context.Context, version string) error {
	return await(ctx, func() error {
		b.mu.Lock()
		defer b.mu.Unlock()
		if b.err != nil {
			return finalError{b.err}
		}
		for _, one := range b.each {
			if one.page != page(version) {
				return fmt.Errorf("a visitor has the page %.80q, want %q", one.page, page(version))
			}
		}
		return nil
	})
}

// recovery returns the time from the loss until each browser had a page.
func (b *browsers) recovery() (longest time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, one := range b.each {
		longest = max(longest, one.recoveredAt.Sub(b.lossAt))
	}
	return longest
}

// requests returns the outcomes of the requests that have ended.
func (b *browsers) requests() tally.Requests {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.sum
}

func (b *browsers) stop() {
	b.cancel()
	b.running.Wait()
}
