package panictest_test

import (
	"log"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/onelease/onelease/internal/fault"
	"github.com/onelease/onelease/internal/fault/httpfault"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/panictest"
)

const (
	envScene = "ONELEASE_CHILD_SCENE"
	accident = "an accident"
)

var discard = slog.New(slog.DiscardHandler)

func TestMain(m *testing.M) {
	if os.Getenv(envScene) == "" {
		os.Exit(m.Run()) // its children must be able to panic
	}
	os.Exit(panictest.Run(m))
}

func recoverFrom(v any) {
	defer func() { new(fault.Log).Note(discard, recover(), "none") }()
	panic(v)
}

func panicking(v any) http.Handler {
	return http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(v) })
}

func request(t *testing.T, handler http.Handler, errorLog *log.Logger) {
	server := httptest.NewUnstartedServer(handler)
	server.Config.ErrorLog = errorLog
	server.Start()
	defer server.Close()

	if response, err := server.Client().Get(server.URL); err == nil {
		response.Body.Close()
		t.Errorf("a panicking handler sent %s, want no response", response.Status)
	}
}

func runScene(name string) ([]byte, error) {
	child := exec.Command(testkit.Must(os.Executable()), "-test.run=^TestVerdict$")
	child.Env = append(os.Environ(), envScene+"="+name)
	return child.CombinedOutput()
}

// TestVerdict runs tests that assert nothing about their panics, and checks which of them fail.
func TestVerdict(t *testing.T) {
	silent := slog.NewLogLogger(slog.DiscardHandler, 0)
	scenes := map[string]struct {
		failure string // empty if the scene must pass
		play    func()
	}{
		"in process":       {"running tests: TestVerdict", func() { recoverFrom(accident) }},
		"on purpose":       {"", func() { recoverFrom(panictest.OnPurpose) }},
		"our server":       {accident, func() { request(t, httpfault.Handler(panicking(accident), discard), silent) }},
		"aborted response": {"", func() { request(t, httpfault.Handler(panicking(http.ErrAbortHandler), discard), nil) }},
		"test's server":    {accident, func() { request(t, panicking(accident), nil) }},
		"log":              {accident, func() { fault.NotifyLogged([]byte(fault.HandlerMessage + accident)) }},
		"harmless log":     {"", func() { fault.NotifyLogged([]byte("GET /panic")) }},
		"child":            {accident, func() { runScene("in process") }},
		"child on purpose": {"", func() { runScene("on purpose") }},
		"built program": {accident, func() {
			program := exec.Command(programs.Build(t, "test/testkit/panictest/testdata/recovers"))
			program.Env = []string{}
			program.Run()
		}},
	}
	if name := os.Getenv(envScene); name != "" {
		scenes[name].play()
		return
	}

	for name, scene := range scenes {
		t.Run(name, func(t *testing.T) {
			if name == "built program" {
				switches.SkipUnlessSlow(t)
			}
			out, err := runScene(name)
			mustFail := scene.failure != ""
			if failed := err != nil; failed != mustFail || !strings.Contains(string(out), scene.failure) {
				t.Errorf("failed = %v, want %v with %q; output:\n%s", failed, mustFail, scene.failure, out)
			}
		})
	}
}
