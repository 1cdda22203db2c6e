package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/test/switches"
)

func slowPage(delay time.Duration) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if retry.Sleep(r.Context(), delay) {
			io.WriteString(w, "hello")
		}
	}
}

// streamedPage sends a part every four seconds.
func streamedPage(parts int) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		for range parts {
			io.WriteString(w, "part\n")
			if http.NewResponseController(w).Flush() != nil || !retry.Sleep(r.Context(), 4*time.Second) {
				return
			}
		}
	}
}

// queuedPage serves one request at a time, each after the delay for its number. Each backend has its own queue,
// so the requests of a killed one delay no others.
func queuedPage(delay func(number int) time.Duration) http.HandlerFunc {
	var mu sync.Mutex
	freeAt := map[*http.Server]time.Time{}
	var count int
	return func(w http.ResponseWriter, r *http.Request) {
		server := r.Context().Value(http.ServerContextKey).(*http.Server)
		mu.Lock()
		wait := max(time.Until(freeAt[server]), 0) + delay(count)
		freeAt[server] = time.Now().Add(wait)
		count++
		mu.Unlock()
		slowPage(wait)(w, r)
	}
}

// quietFeed sends one event, and stays open.
func quietFeed(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "text/event-stream")
	streamedPage(1)(w, r)
	<-r.Context().Done()
}

func abort(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }

// siteDemo configures a demo whose visitors load page, in virtual time.
func siteDemo(page http.HandlerFunc, kill string) Config {
	cfg := config(8*time.Second, Sticky, kill)
	cfg.Routers = 2
	cfg.site = backend.ServiceFunc(func(ctx context.Context, node backend.Node) error {
		return backend.HTTP(0, page).Serve(ctx, node)
	})
	switch kill {
	case killLeader:
		cfg.Balancers = 3
	case killBackend:
		cfg.Backends = 2
	}
	return cfg
}

// TestSlowPagesPass checks that no request to a healthy site counts as lost, not even temporarily.
func TestSlowPagesPass(t *testing.T) {
	switches.SkipUnlessSlow(t)
	showsLoss := regexp.MustCompile(`[1-9]\d* lost`)
	warmUp := func(number int) time.Duration {
		if number == 0 {
			return 50 * time.Second
		}
		return 0
	}

	for _, kill := range allKills {
		if kill == killPlugin {
			continue // it needs a process; see TestKilledPluginIsJudgedByOutcome
		}
		for name, page := range map[string]http.HandlerFunc{
			"slow":       slowPage(45 * time.Second),
			"slow first": queuedPage(warmUp),
			"queued":     queuedPage(func(int) time.Duration { return 3 * time.Second }),
			"streamed":   streamedPage(3),
			"endless":    streamedPage(1 << 30),
			"quiet feed": quietFeed,
		} {
			t.Run(kill+"/"+name, func(t *testing.T) {
				if kill != killNone {
					switches.SkipUnlessLong(t)
				}
				out, progress, err := runDemo(t, siteDemo(page, kill), 0)
				if err != nil || showsLoss.MatchString(progress) {
					t.Fatalf("Run = %v, want no error and no loss:\n%s%s", err, progress, out)
				}
				if q := parse(t, out).Requests; q.Answered < 4 || q.Answered+q.Cut != q.Sent {
					t.Errorf("requests = %+v, want each either answered or cut, and at least 4 answered", q)
				}
			})
		}
	}
}

// TestBrokenPagesFail checks that a single bad response fails the demo, even after a kill.
func TestBrokenPagesFail(t *testing.T) {
	switches.SkipUnlessSlow(t)
	afterParts := func(end http.HandlerFunc) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			streamedPage(3)(w, r)
			end(w, r)
		}
	}

	for name, broken := range map[string]http.HandlerFunc{
		"reset":       abort,
		"hung":        slowPage(time.Hour),
		"hung stream": afterParts(slowPage(time.Hour)),
		"truncated feed": func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "text/event-stream")
			afterParts(abort)(w, r)
		},
		"truncated stream": afterParts(abort),
		"truncated":        func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Content-Length", "9") },
	} {
		for kill, badRequest := range map[string]int64{killNone: 10, killRouter: 250} {
			t.Run(kill+"/"+name, func(t *testing.T) {
				var count atomic.Int64
				cfg := siteDemo(func(w http.ResponseWriter, r *http.Request) {
					if count.Add(1) == badRequest {
						broken(w, r)
					}
				}, kill)
				if kill != killNone {
					switches.SkipUnlessLong(t)
					cfg.For = 20 * time.Second
				}

				out, progress, err := runDemo(t, cfg, 0)
				if !errors.Is(err, ErrLost) || parse(t, out).Requests.Lost != 1 {
					t.Errorf("Run = %v, want one lost request:\n%s%s", err, progress, out)
				}
				if strings.HasPrefix(name, "hung") && !strings.Contains(fmt.Sprint(err), errHung.Error()) {
					t.Errorf("Run = %v, want the reason %q", err, errHung)
				}
			})
		}
	}
}

// TestPagesMustReturnAfterAKill has a site that fails from a backend's kill on, for longer than the demo was to run.
func TestPagesMustReturnAfterAKill(t *testing.T) {
	switches.SkipUnlessSlow(t)
	for name, c := range map[string]struct {
		outage time.Duration
		want   error
	}{
		"temporary": {20 * time.Second, nil},
		"permanent": {time.Hour, ErrLost},
	} {
		t.Run(name, func(t *testing.T) {
			var killedAt atomic.Pointer[time.Time]
			cfg := siteDemo(func(w http.ResponseWriter, r *http.Request) {
				if at := killedAt.Load(); at != nil && time.Since(*at) < c.outage {
					abort(w, r)
				}
			}, killBackend)
			site := cfg.site
			cfg.site = backend.ServiceFunc(func(ctx context.Context, node backend.Node) error {
				context.AfterFunc(ctx, func() { killedAt.Store(new(time.Now())) })
				return site.Serve(ctx, node)
			})

			out, progress, err := runDemo(t, cfg, 0)
			if !errors.Is(err, c.want) {
				t.Fatalf("Run = %v, want %v:\n%s%s", err, c.want, progress, out)
			}
			if recovered := parse(t, out).Events[0].RecoveredMS != nil; recovered != (c.want == nil) {
				t.Errorf("report has a recovery = %v, want one only if the demo passes:\n%s", recovered, out)
			}
		})
	}
}

// afterRestart returns a plugin whose pages are slow, and whose later processes run successor.
func afterRestart(successor backend.Service) backend.Service {
	return backend.ServiceFunc(func(ctx context.Context, node backend.Node) error {
		dir, err := backend.StateDirectory(ctx)
		if err != nil {
			return err
		}
		if err := os.Mkdir(filepath.Join(dir, "started"), 0o700); errors.Is(err, os.ErrExist) {
			return successor.Serve(ctx, node)
		}
		return backend.HTTP(0, slowPage(4*time.Second)).Serve(ctx, node)
	})
}

// restartingPlugins are further roles of the test binary; see TestMain.
var restartingPlugins = map[string]backend.Service{
	"streams": afterRestart(backend.HTTP(0, streamedPage(2))),
	"resets":  afterRestart(backend.HTTP(0, http.HandlerFunc(abort))),
	"exits":   afterRestart(backend.ServiceFunc(failAfterSaving)),
	"returns": afterRestart(backend.ServiceFunc(func(context.Context, backend.Node) error { return nil })),
}

func TestKilledPluginIsJudgedByOutcome(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	for _, c := range []struct {
		name, plugin    string
		backends, kills int
		want            string // in the error; empty if the demo must pass
	}{
		{"healthy", "streams", 1, 2, ""},
		{"resets", "resets", 1, 1, ErrLost.Error()},
		{"returns", "returns", 1, 1, errServiceFinished.Error()},
		{"exits", "exits", 1, 1, "the database is missing"},
		{"exits beside another backend", "exits", 2, 1, "the database is missing"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			cfg, out := pluginDemo(t, "", slices.Repeat([]string{killPlugin}, c.kills)...)
			cfg.Plugin = pluginNamed(t, c.plugin)
			cfg.Backends = c.backends

			err := Run(t.Context(), cfg)
			passed, mustPass := err == nil, c.want == ""
			if passed != mustPass || !strings.Contains(fmt.Sprint(err), c.want) {
				t.Errorf("Run = %v, want the error %q:\n%s%s", err, c.want, cfg.Progress, out)
			}
		})
	}
}
