package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/test/testkit"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
	"github.com/onelease/onelease/test/testkit/edgetest"
)

// TestUpServesApplications runs two machines, with a site that both serve and one that is served by
// one at a time. It follows the commands and the status; test/faults has the failures.
func TestUpServesApplications(t *testing.T) {
	w := newEdgeWorld(t)
	var failing atomic.Bool
	admins := map[string]string{}
	prepare := func(name string, e *edgetest.Edge, share string) *upMachine {
		target := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, _ *http.Request) {
			if name == "m1" && failing.Load() {
				rw.WriteHeader(http.StatusBadGateway)
			}
			io.WriteString(rw, name)
		}))
		t.Cleanup(target.Close)
		admins[name] = testkit.ReserveAddr(t)
		return newUpMachine(t, fmt.Sprintf(`admin = %q
%s
[[site]]
name = "web"
%s
service = [{ name = "forum", builtin = "proxy", settings = { target = %q, port = 80 } }]
[[site]]
name = "chat"
one-at-a-time = ["m1", "m2"]
service = [{ builtin = "site", settings = { root = %q } }]
`, admins[name], edgeTable("edge", e), share, target.URL, page(t, name)), "")
	}
	ask := func(name, path string) string {
		response := ct.Must(http.Get("http://" + admins[name] + path))
		defer response.Body.Close()
		return fmt.Sprint(response.StatusCode, " ", string(ct.Must(io.ReadAll(response.Body))))
	}
	m1, m2 := prepare("m1", w.a, "weight = 7"), prepare("m2", w.b, "standby = true")
	m2.content = m1.content
	m1.runInCluster("--name", "m1")
	m2.runInCluster("--name", "m2", "--join", m1.invite(1))
	ct.Await(t, "both machines to serve all sites", func() bool { return strings.Contains(ask("m2", "/readyz"), "[+] machines: 2 of 2 up") })
	web, chat := destinationIn(m1.dir, "sites", "web"), destinationIn(m1.dir, "sites", "chat")

	w.awaitPages(chat, "m1")
	if a, b := ask("m1", "/chosen?site=chat"), ask("m2", "/chosen?site=chat"); a != "200 chosen\n" || b != "503 not chosen\n" {
		t.Errorf("/chosen answers %q on m1 and %q on m2, want only m1 to be chosen", a, b)
	}
	awaitCommand(t, 0, []string{"m2 is chosen"}, "cluster", "choose", "m2", "--destination", "chat", "--dir", m1.dir)
	w.awaitPages(chat, "m2")
	testkit.Until(t, "the check names the chosen machine", func() bool { return strings.Contains(ask("m1", "/readyz"), "m2 serves alone") })
	fails(t, exitFailed, []string{"set one-at-a-time"}, "", "cluster", "choose", "m2", "--destination", "web", "--dir", m1.dir)

	visitor := ct.Must(w.hosting.Open(t.Context(), onelease.Opening{}))
	defer visitor.Close()
	browser := &http.Client{Transport: &http.Transport{DialContext: visitor.Host().DialContext}, Timeout: time.Minute}
	defer browser.CloseIdleConnections()
	awaitBrowser := func(want string) {
		t.Helper()
		ct.Await(t, "the browser to get a page from "+want, func() bool {
			response, err := browser.Get("http://" + web.Base32() + "/")
			if err != nil {
				return false
			}
			defer response.Body.Close()
			body, _ := io.ReadAll(response.Body)
			return response.StatusCode == http.StatusOK && string(body) == want
		})
	}
	awaitBrowser("m1")
	awaitCommand(t, 0, []string{"Machine m1 is draining"}, "drain", "m1", "--dir", m2.dir)
	awaitBrowser("m2")
	awaitCommand(t, 0, []string{"applications of m1 can be stopped"}, "drain", "m1", "--wait", "--dir", m1.dir)
	awaitStatus(t, m2.dir, `2 of 2 up; m1 is drained until "onelease undrain m1" (since`)
	testkit.Until(t, "the machine's router is drained", func() bool { return strings.Contains(ask("m1", "/readyz"), "drain m1.edge") })
	fails(t, exitFailed, []string{"no other machine"}, "", "drain", "m2", "--dir", m2.dir)
	awaitCommand(t, 0, []string{"Machine m1 is in service"}, "undrain", "m1", "--dir", m2.dir)
	ct.Await(t, "a new connection to reach m1 again", func() bool {
		got, _ := ct.Get(visitor.Host(), web, 15*time.Second)
		return got == "m1"
	})

	browser.CloseIdleConnections()
	failing.Store(true)
	awaitBrowser("m2")
	awaitStatus(t, m2.dir, "site web on m1: service forum: ", "GET /: status 502")
	failure := regexp.MustCompile(`onelease_service_failing{reason="the target http://\S+ does not serve pages",service="forum"`)
	if metrics := ask("m1", "/metrics"); !failure.MatchString(metrics) {
		t.Errorf("the metrics do not name the failing service and the reason:\n%s", metrics)
	}
}

func TestServingSettingsRefused(t *testing.T) {
	t.Parallel()
	up := "up --echo --dir " + filepath.Join(t.TempDir(), "site")
	stock, oneleaseRouter := up+" --router a=127.0.0.1:1", up+" --router own --network "+testkit.TempFile(t, "network.toml", "", 0o644)
	for command, want := range map[string]string{
		stock + " --cluster 127.0.0.1:1 --one-at-a-time a": "not supported over I2CP",
		stock + " --standby":                                                  "--standby requires --cluster",
		stock + " --cluster 127.0.0.1:1 --weight 70000":                       "want 1 to 65535",
		oneleaseRouter + " --cluster 127.0.0.1:1 --one-at-a-time a --standby": "cannot be combined",
		oneleaseRouter + " --cluster 127.0.0.1:1 --one-at-a-time A!":          "names of machines",
	} {
		fails(t, exitUsage, []string{want}, "", strings.Fields(command)...)
	}
}
