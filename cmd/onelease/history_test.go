package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/test/testkit"
)

// A journalVisit is one request to the plugin of serveJournal.
type journalVisit struct {
	entry        string // "" for a read
	page         string
	isAnswered   bool
	began, ended time.Time
}

// journalModel is a journal that loses nothing. Its state is its page.
var journalModel = porcupine.Model{
	Init: func() any { return "" },
	Step: func(state, entry, page any) (bool, any) {
		next := state.(string)
		if entry != "" {
			next += entry.(string) + "\n"
		}
		return page == next, next
	},
}

// isLinearizable reports whether one journal could have responded so. The visits are in the order of their ends.
func isLinearizable(visits []journalVisit) bool {
	var operations []porcupine.Operation
	for _, v := range visits {
		if !v.isAnswered && !v.findOutcome(visits) {
			continue
		}
		operations = append(operations, porcupine.Operation{Input: v.entry, Output: v.page, Call: v.began.UnixNano(), Return: v.ended.UnixNano()})
	}
	return porcupine.CheckOperations(journalModel, operations)
}

// findOutcome completes an unanswered write from the first page that shows it. Without one, it has had no effect.
func (v *journalVisit) findOutcome(visits []journalVisit) bool {
	for _, other := range visits {
		if at := strings.Index("\n"+other.page, "\n"+v.entry+"\n"); v.entry != "" && at >= 0 {
			v.page = other.page[:at] + v.entry + "\n"
			v.ended = other.ended
			return true
		}
	}
	return false
}

func TestJudgeOfJournals(t *testing.T) {
	for _, test := range []struct {
		visits string // ENTRY:PAGE, one after the other; the page ? is no answer
		want   bool
	}{
		{"a:a b:ab :ab", true},
		{"a:a b:? c:ac", true},
		{"a:a b:? c:ac :acb", true},
		{"a:a b:ab :a", false},
		{"a:a b:? :ab c:ac", false},
		{"a:a :ax", false},
	} {
		var visits []journalVisit
		for i, text := range strings.Fields(test.visits) {
			entry, page, _ := strings.Cut(text, ":")
			v := journalVisit{entry: entry, isAnswered: page != "?", began: time.Unix(int64(i), 0), ended: time.Unix(int64(i), 1)}
			if v.isAnswered {
				v.page = strings.Join(strings.Split(page, ""), "\n") + "\n"
			}
			visits = append(visits, v)
		}
		if got := isLinearizable(visits); got != test.want {
			t.Errorf("isLinearizable(%s) = %t, want %t", test.visits, got, test.want)
		}
	}
}

// A journalHistory has the visits of concurrent writers and readers of a journal that began empty.
type journalHistory struct {
	*edgeWorld
	url    string
	posted atomic.Int64
	// finish ends the visits, and fails the test if a confirmed or shown write was lost.
	finish func()

	mu     sync.Mutex
	visits []journalVisit
}

// recordJournal starts two writers and a reader. The end of the test calls finish.
func (w *edgeWorld) recordJournal(dest i2p.Destination) *journalHistory {
	h := &journalHistory{edgeWorld: w, url: "http://" + dest.Base32() + "/?"}
	ctx, cancel := context.WithCancel(w.Context())
	var visitors sync.WaitGroup
	visitors.Go(func() { h.keepVisiting(ctx, http.MethodPost, 5*time.Second) })  // soon finds a new holder
	visitors.Go(func() { h.keepVisiting(ctx, http.MethodPost, 30*time.Second) }) // gets the replies that have waited
	visitors.Go(func() { h.keepVisiting(ctx, http.MethodGet, 15*time.Second) })

	h.finish = sync.OnceFunc(func() {
		cancel()
		visitors.Wait()
		h.judge()
	})
	w.Cleanup(h.finish)
	return h
}

func (h *journalHistory) keepVisiting(ctx context.Context, method string, timeout time.Duration) {
	for retry.Sleep(ctx, 500*time.Millisecond) { // a new visitor has no LeaseSet of lost machines
		visitor, err := h.hosting.Open(ctx, onelease.Opening{})
		if err != nil {
			continue
		}
		client := &http.Client{Timeout: timeout, Transport: &http.Transport{DialContext: visitor.Host().DialContext, DisableKeepAlives: true}}
		for h.visit(ctx, client, method) && retry.Sleep(ctx, 200*time.Millisecond) {
		}
		visitor.Close()
	}
}

func (h *journalHistory) visit(ctx context.Context, client *http.Client, method string) (isAnswered bool) {
	h.posting.RLock()
	defer h.posting.RUnlock()
	v := journalVisit{began: time.Now()}
	if method == http.MethodPost {
		v.entry = fmt.Sprint(h.posted.Add(1))
	}

	if response, err := client.Do(testkit.Must(http.NewRequestWithContext(ctx, method, h.url+v.entry, nil))); err == nil {
		body, err := io.ReadAll(response.Body)
		response.Body.Close()
		v.isAnswered = err == nil && response.StatusCode == http.StatusOK
		if v.isAnswered {
			v.page = string(body)
		}
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	v.ended = time.Now()
	h.visits = append(h.visits, v)
	return v.isAnswered
}

// confirmedSince returns the times at which the writes were confirmed that have begun after a moment.
func (h *journalHistory) confirmedSince(moment time.Time) (times []time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, v := range h.visits {
		if v.isAnswered && v.entry != "" && v.began.After(moment) {
			times = append(times, v.ended)
		}
	}
	return times
}

// awaitWrites waits until three new writes are confirmed.
func (h *journalHistory) awaitWrites() {
	h.Helper()
	now := time.Now()
	testkit.Until(h.T, "the visitors write", func() bool { return len(h.confirmedSince(now)) >= 3 })
}

// measure runs an event, waits for further writes, and logs the longest time without any.
func (h *journalHistory) measure(name string, event func()) {
	h.Helper()
	began := time.Now()
	event()
	h.awaitWrites()

	var pause time.Duration
	last := began
	for _, at := range h.confirmedSince(began) {
		pause = max(pause, at.Sub(last))
		last = at
	}
	h.Logf("%s %s: longest pause = %.1f s", began.Format(time.TimeOnly), name, pause.Seconds())
}

func (h *journalHistory) judge() {
	h.Logf("%d of %d writes were confirmed, in %d visits", len(h.confirmedSince(time.Time{})), h.posted.Load(), len(h.visits))
	if isLinearizable(h.visits) {
		return
	}

	var lines []string
	for _, v := range slices.DeleteFunc(slices.Clone(h.visits), func(v journalVisit) bool { return !v.isAnswered }) {
		entries := strings.Fields(v.page)
		const format = "%s to %s: %q got %d entries, up to %q"
		lines = append(lines, fmt.Sprintf(format, v.began.Format(time.StampMilli), v.ended.Format(time.StampMilli), v.entry, len(entries), entries[max(0, len(entries)-3):]))
	}
	h.Errorf("the history is not linearizable:\n%s", strings.Join(lines, "\n"))
}
