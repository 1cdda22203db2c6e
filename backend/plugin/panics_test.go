package plugin

import (
	"log/slog"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/onelease/onelease/internal/fault"
	"github.com/onelease/onelease/test/testkit"
)

// TestLoggedPanicIsObserved checks that a panic from which a plugin has recovered fails its host's test, even
// in a truncated line beyond the rate limit.
func TestLoggedPanicIsObserved(t *testing.T) {
	const envHost = "ONELEASE_CHILD_READS_LOG"
	if os.Getenv(envHost) != "" {
		flood := strings.Repeat("noise\n", 2*logBurst)
		line := `{"@message":"` + fault.HandlerMessage + `","stack":"` + strings.Repeat("x", maxLine) + `"}`
		l := &logs{log: slog.New(slog.DiscardHandler), limit: new(logLimit)}
		l.readFrom(strings.NewReader(flood + line))
		return
	}

	host := exec.Command(testkit.Must(os.Executable()), "-test.run=^"+t.Name()+"$")
	host.Env = []string{envHost + "=1"} // without this process's report file
	out, err := host.CombinedOutput()
	if err == nil || !strings.Contains(string(out), fault.HandlerMessage) {
		t.Errorf("host exited with %v, want a failure that shows the panic:\n%s", err, out)
	}
}
