//go:build unix

package sam

import (
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/test/switches"
)

// TestOwnPauseIsNoSilence stops this process for longer than both timeouts. Neither the client nor
// the server may blame the other for that. It needs the real clock, because a virtual one cannot
// make a timer late.
func TestOwnPauseIsNoSilence(t *testing.T) {
	switches.SkipUnlessSlow(t)
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	s := NewServer(ServerConfig{Router: newFakeRouter(t), Name: "f1", Logger: slog.New(slog.NewTextHandler(log, nil))})
	defer s.Close()
	if err := s.SetIDKey(idKey); err != nil {
		t.Fatal(err)
	}
	c := connect(t, s, ClientConfig{Backend: "b1", PingInterval: 100 * time.Millisecond})

	pause := fmt.Sprintf("kill -STOP %[1]d; sleep 3; kill -CONT %[1]d; sleep 1", os.Getpid())
	if out, err := exec.Command("sh", "-c", pause).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", pause, err, out)
	}

	if err := c.Err(); err != nil {
		t.Errorf("Err = %v after the pause, want nil", err)
	}
	if logged, err := os.ReadFile(log.Name()); err != nil || strings.Contains(string(logged), "backend is silent") {
		t.Errorf("server log = %q, %v; want no silent backend", logged, err)
	}
}
