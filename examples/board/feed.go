package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/onelease/onelease/backend"
)

const (
	pollInterval = 500 * time.Millisecond
	pollTimeout  = 5 * time.Second
	// idleInterval is how often an idle feed writes, so that proxies keep its connection.
	idleInterval = 10 * time.Second
	// backlog is how many IDs before the newest a feed begins.
	backlog = 200
)

// news wakes this machine's feeds when any machine has added a post.
type news struct {
	mu      sync.Mutex
	newest  int64
	changed chan struct{} // closed and replaced when newest changes
}

func newNews() *news { return &news{changed: make(chan struct{})} }

func (n *news) get() (newest int64, changed <-chan struct{}) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.newest, n.changed
}

func (n *news) set(newest int64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if newest != n.newest {
		close(n.changed)
		n.newest = newest
		n.changed = make(chan struct{})
	}
}

// watchDatabase polls for new posts. The poll is also the health check: while it fails, Onelease sends
// visitors to the other machines, and "onelease status" shows the reason.
func (b *board) watchDatabase(ctx context.Context, node backend.Node) error {
	hasTables := false
	poll := func() error {
		// A driver may outlast its context on a connection that has gone silent.
		defer time.AfterFunc(pollTimeout, func() { backend.ReportHealth(node, errors.New("the database does not respond")) }).Stop()
		ctx, cancel := context.WithTimeout(ctx, pollTimeout)
		defer cancel()
		if !hasTables {
			if err := b.store.createTables(ctx); err != nil {
				return fmt.Errorf("create tables: %w", err)
			}
			hasTables = true
		}
		newest, err := b.store.newestID(ctx)
		if err != nil {
			return fmt.Errorf("query database: %w", err)
		}
		b.news.set(newest)
		return nil
	}
	for ctx.Err() == nil {
		backend.ReportHealth(node, poll())
		select {
		case <-ctx.Done():
		case <-time.After(pollInterval):
		}
	}
	return nil
}

// feed sends a page that grows with each post, which needs no JavaScript. It ends the page when the
// visitor should move to another machine, and the browser then loads it again.
func (b *board) feed(w http.ResponseWriter, r *http.Request) {
	setHeaders(w)
	w.Header().Set("Refresh", "1")
	if err := pages.ExecuteTemplate(w, "feed", nil); err != nil {
		return
	}
	newest, _ := b.news.get()
	sent := newest - backlog
	for {
		newest, changed := b.news.get()
		if newest > sent {
			posts, err := b.store.postsAfter(r.Context(), sent)
			if err != nil || pages.ExecuteTemplate(w, "posts", posts) != nil {
				return
			}
			if len(posts) > 0 {
				sent = posts[len(posts)-1].ID
			}
		}
		io.WriteString(w, "\n")
		if err := http.NewResponseController(w).Flush(); err != nil {
			return
		}
		select {
		case <-changed:
		case <-time.After(idleInterval):
		case <-backend.Draining(r.Context()):
			return
		case <-r.Context().Done():
			return
		}
		if backend.DutyOf(b.node).Unhealthy {
			return
		}
	}
}
