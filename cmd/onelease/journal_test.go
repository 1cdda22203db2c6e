package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/retry"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

// journalVersion makes sitePlugin return the plugin of serveJournal.
const journalVersion = "journal"

// serveJournal adds each posted entry to a file, and responds with all. It is as awkward as a plugin can be: it does not ask
// for its directory, reads the file only at its start, and overwrites it at its stop.
func serveJournal(ctx context.Context, node backend.Node) error {
	path := filepath.Join(os.Getenv("STATE_DIRECTORY"), "journal")
	entries, _ := os.ReadFile(path)
	var mu sync.Mutex
	err := backend.HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		if r.Method == http.MethodPost {
			entries = append(entries, r.URL.RawQuery+"\n"...)
			if err := atomicfile.Replace(path, entries, 0o600); err != nil {
				w.WriteHeader(http.StatusInternalServerError)
			}
		}
		w.Write(entries)
	})).Serve(ctx, node)

	mu.Lock()
	defer mu.Unlock()
	return errors.Join(err, atomicfile.Replace(path, entries, 0o600))
}

// pauseJournals keeps the visitors of keepJournal from posting, so that a backup has all entries.
func (w *edgeWorld) pauseJournals() (resume func()) {
	w.posting.Lock()
	return sync.OnceFunc(w.posting.Unlock)
}

// keepJournal posts entries until the test ends, and fails it if a response lacks one that was acknowledged. The returned
// function waits for three more.
func (w *edgeWorld) keepJournal(dest i2p.Destination) (awaitWrites func()) {
	ctx, cancel := context.WithCancel(w.Context())
	var acknowledged []string
	var posted, count atomic.Int64
	post := func(client *http.Client) bool {
		w.posting.RLock()
		defer w.posting.RUnlock()
		entry := fmt.Sprint(posted.Add(1))
		response, err := client.Post("http://"+dest.Base32()+"/?"+entry, "text/plain", nil)
		if err != nil {
			return false
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		if err != nil || response.StatusCode != http.StatusOK {
			return false
		}
		served := strings.Fields(string(body))
		if slices.ContainsFunc(acknowledged, func(e string) bool { return !slices.Contains(served, e) }) {
			w.Errorf("served entries = %v, want all of %v", served, acknowledged)
			acknowledged = nil
		}
		acknowledged = append(acknowledged, entry)
		count.Add(1)
		return true
	}

	var writing sync.WaitGroup
	writing.Go(func() {
		for retry.Sleep(ctx, time.Second) { // a new visitor has no LeaseSet of lost machines
			visitor, err := w.hosting.Open(ctx, onelease.Opening{})
			if err != nil {
				continue
			}
			client := &http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{DialContext: visitor.Host().DialContext, DisableKeepAlives: true}}
			for post(client) && retry.Sleep(ctx, 500*time.Millisecond) {
			}
			visitor.Close()
		}
	})
	w.Cleanup(func() {
		cancel()
		writing.Wait()
		w.Logf("%d of %d entries were acknowledged", count.Load(), posted.Load())
	})
	return func() {
		w.Helper()
		enough := count.Load() + 3
		ct.Await(w.T, "the visitor to write", func() bool { return count.Load() >= enough })
	}
}
