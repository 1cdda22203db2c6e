package admin

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

func statusOf(t *testing.T, e *Endpoint, path, token string) int {
	t.Helper()
	r := testkit.Must(http.NewRequest(http.MethodGet, "http://"+e.Addr()+path, nil))
	r.Header.Set("Authorization", "Bearer "+token)
	response := testkit.Must((&http.Transport{DisableKeepAlives: true}).RoundTrip(r))
	response.Body.Close()
	return response.StatusCode
}

func TestLoopbackHasAGeneratedToken(t *testing.T) {
	dir := t.TempDir()
	e := serve(t, Config{Listen: "127.0.0.1:0", Dir: dir})
	file := filepath.Join(dir, TokenFile)
	token := testkit.Must(ReadToken(file)) // it refuses a file that others can read

	for _, path := range []string{"/", "/page.js", "/livez", "/readyz", "/metrics"} {
		if got := statusOf(t, e, path, ""); got != http.StatusOK {
			t.Errorf("GET %s without the token = %d, want 200", path, got)
		}
	}
	for _, path := range []string{"/status.json", "/history.json", "/events.json", "/report.json", "/debug/pprof/", "/metrics/../status.json"} {
		for _, wrong := range []string{"", token[1:]} {
			if got := statusOf(t, e, path, wrong); got != http.StatusUnauthorized {
				t.Errorf("GET %s without the token = %d, want 401", path, got)
			}
		}
	}

	restarted := serve(t, Config{Listen: "127.0.0.1:0", Dir: dir})
	report, err := (&Client{Addr: restarted.Addr(), TokenFile: file}).Report(t.Context())
	if want := (Page{URL: "http://" + restarted.Addr() + "/", TokenFile: file}); err != nil || *report.Page != want {
		t.Errorf("Report after a restart = %+v, %v; want the page %+v", report, err, want)
	}
	if where := restarted.Where(); !strings.HasSuffix(where, "/#token="+token) {
		t.Errorf("Where = %q, want a link with the first start's token", where)
	}
}

func TestUnusableTokenLocksThePage(t *testing.T) {
	dir := t.TempDir()
	file := testkit.WriteFile(t, filepath.Join(dir, TokenFile), "", 0o600)
	e := serve(t, Config{Listen: "127.0.0.1:0", Dir: dir})

	if status, probe := statusOf(t, e, "/status.json", ""), statusOf(t, e, "/readyz", ""); status != 401 || probe != 200 {
		t.Errorf("status = %d, probe = %d; want 401 and 200", status, probe)
	}
	if content := testkit.Must(os.ReadFile(file)); len(content) > 0 {
		t.Error("the token's file was overwritten, want it unchanged")
	}
}

func TestNoTokenIsGeneratedWithoutNeed(t *testing.T) {
	dir := t.TempDir()
	serve(t, Config{Listen: Unix + testkit.SocketDir(t) + "/s", Dir: dir})
	serve(t, Config{Listen: "127.0.0.1:0", Dir: dir, TokenFile: testkit.TempFile(t, "token", strings.Repeat("t", MinToken), 0o600)})
	if files := testkit.Must(os.ReadDir(dir)); len(files) > 0 {
		t.Errorf("files = %v, want none for a socket or a configured token", files)
	}
}
