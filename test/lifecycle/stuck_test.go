package lifecycle

import (
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/clustertest"
	"github.com/onelease/onelease/test/testkit/logtest"
)

// TestStuckHandlerDoesNotProlongAnOutage stops a machine that has no successor. The stop must not last for the
// drain limit, which exceeds the test's timeout, but must wait for a working handler and for a slow save.
func TestStuckHandlerDoesNotProlongAnOutage(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	w := &world{plugin: programs.Build(t, "test/lifecycle/testdata/stuck")}
	w.network, _ = clustertest.NewLoopbackNetwork(t)
	w.visitors = w.network.NewRouter()

	var scenes sync.WaitGroup
	defer scenes.Wait()
	for _, test := range []struct {
		name      string
		exclusive bool
		stop      func(*testing.T, *scene)
		limit     string // as the process with the handlers first learns it
	}{
		{"chosen machine", true, func(_ *testing.T, s *scene) { s.stop() }, "6s"},
		{"after a release", true, stopAfterRelease, "5m0s"},
		{"successor is lost", false, stopAndLoseSuccessor, "5m0s"},
	} {
		scenes.Go(func() {
			t.Run(test.name, func(t *testing.T) {
				s := w.newScene(t, ways[0], test.exclusive)
				log := new(logtest.Buffer)
				s.log = slog.New(slog.NewMultiHandler(s.log.Handler(), slog.NewTextHandler(log, nil)))
				startPlugin(t, s, longLimit)
				if test.exclusive {
					s.choose(t, subject)
				}
				s.awaitStream(t, subject).Close()
				s.openStuckPage(t, "/quiet").Close()
				defer s.openStuckPage(t, "/work").Close()

				test.stop(t, s)
				s.wantResult(t, nil)
				if want := "saved the work of 1 handlers; the limit was " + test.limit; !strings.Contains(log.String(), want) {
					t.Errorf("the log lacks %q", want)
				}
				if n := strings.Count(log.String(), "abandoned 1 running handler"); n != 1 {
					t.Errorf("reports of abandoned handlers = %d, want only that of the stuck one", n)
				}
			})
		})
	}
}

func stopAfterRelease(t *testing.T, s *scene) {
	s.reload(t)
	s.stop()
}

// stopAndLoseSuccessor first checks that the limit is not shortened while the other machine serves.
func stopAndLoseSuccessor(t *testing.T, s *scene) {
	open := s.awaitStream(t, subject)
	s.stop()
	s.awaitStream(t, other).Close()
	for range 5 {
		open.wantOpen(t)
	}
	s.other.Close()
}

// openStuckPage returns the body of a page of testdata/stuck, whose handler is still running.
func (s *scene) openStuckPage(t *testing.T, path string) io.Closer {
	browser := http.Client{Transport: &http.Transport{DialContext: s.visitor.DialContext}}
	response, err := browser.Get("http://" + s.other.Address() + ":82" + path)
	testkit.Check(t, err)
	return response.Body
}
