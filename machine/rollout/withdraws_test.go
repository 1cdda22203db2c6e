package rollout

import (
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

// TestTrialWithdrawsOnOlderMachines checks the field without which 0.13 keeps serving removed files.
func TestTrialWithdrawsOnOlderMachines(t *testing.T) {
	control := filepath.Join(testkit.SocketDir(t), "control")
	ln := testkit.Must(net.Listen("unix", control))
	defer ln.Close()
	trials := make(chan string, 1)
	go http.Serve(ln, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, startPath) {
			body, _ := io.ReadAll(r.Body)
			trials <- string(body)
		}
		http.Error(w, "refused", http.StatusConflict)
	}))

	if err := (Client{Control: control, Progress: io.Discard}).Deploy(t.Context(), new(Plan)); err == nil {
		t.Fatal("Deploy succeeded, want the refusal")
	}
	if got := <-trials; !strings.Contains(got, `"withdraws":true`) {
		t.Errorf("trial = %s, want withdraws", got)
	}
}
