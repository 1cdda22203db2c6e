package main

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// TestDoctorExaminesServices checks each way of naming a service to doctor: flags, a file, and the
// directory of a running process.
func TestDoctorExaminesServices(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	target := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/nginx_status" {
			http.NotFound(w, r)
			return
		}
		io.WriteString(w, "uptime")
	}))
	defer target.Close()
	root, router := testkit.SocketDir(t), testkit.ReserveAddr(t)
	state := filepath.Join(root, "s")
	config := testkit.WriteFile(t, filepath.Join(root, "up.toml"), `dir = "s"
[[router]]
name = "a"
address = "`+router+`"
[[service]]
builtin = "site"
settings = { root = "`+root+`", port = 80 }
[[service]]
builtin = "proxy"
settings = { target = "`+target.URL+`", port = 81 }
`, 0o644)
	testkit.Check(t, os.Mkdir(state, 0o700))
	start(t, "simnet", "--i2cp", router)
	up := start(t, "up", "--config", config)
	up.awaitLog(`file=up.toml kind="configuration file"`)
	up.awaitLog(`file=s kind="state directory"`)
	testkit.Until(t, "up responds", func() bool { return try(t, "", "status", "--dir", state).code == 0 })

	for _, args := range [][]string{{"--proxy", target.URL, "--site", root}, {"--config", config}, {"--dir", state}} {
		r := try(t, "", append([]string{"doctor", "--quick"}, args...)...)
		for _, want := range []string{"fail  service proxy: visitors can read /nginx_status", "restrict it to 127.0.0.1", "fail  service site: up.toml in " + root} {
			if r.code != exitFailed || !strings.Contains(r.stdout, want) {
				t.Errorf("doctor %q exited with %d and printed:\n%s\nwant a failure with %q", args, r.code, r.stdout, want)
			}
		}
	}
}
