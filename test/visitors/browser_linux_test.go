package visitors

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/logtest"
)

// TestLoginInABrowser checks that Chromium can log in to an application that is written for
// https://app.example, through simnet's HTTP proxy and "onelease up". It does so at the
// site's address and at its name, which the site does not get as Host.
func TestLoginInABrowser(t *testing.T) {
	if !switches.On(switches.Page) {
		t.Skip("needs Chromium: make test-page")
	}
	app := httptest.NewServer(httpsApplication())
	defer app.Close()
	onelease, dir := programs.Build(t, "cmd/onelease"), t.TempDir()
	router, httpProxy := testkit.ReserveAddr(t), testkit.ReserveAddr(t)
	startProgram(t, onelease, "simnet", "--i2cp", router, "--http-proxy", httpProxy)
	log := startProgram(t, onelease, "up", "--dir", filepath.Join(dir, "site"), "--router", "a="+router, "--builtin", "proxy",
		"--set", fmt.Sprintf("proxy.target=%q", app.URL), "--set", `proxy.spoof-host="app.example"`,
		"--set", `proxy.names=["blog.i2p"]`, "--set", `proxy.headers=["X-Forwarded-Proto: https"]`)
	var site string
	testkit.Until(t, "the site responds", func() bool {
		site = "http://" + regexp.MustCompile(`[a-z2-7]{52}\.b32\.i2p`).FindString(log.String())
		return exec.Command("curl", "--fail", "--max-time", "20", "--noproxy", "", "--proxy", httpProxy, site).Run() == nil
	})

	// addressBook resolves every name to the site, and sends its address as Host.
	addressBook := httptest.NewServer(&httputil.ReverseProxy{
		Rewrite:   func(r *httputil.ProxyRequest) { r.SetURL(testkit.Must(url.Parse(site))) },
		Transport: &http.Transport{Proxy: http.ProxyURL(&url.URL{Scheme: "http", Host: httpProxy})},
	})
	defer addressBook.Close()
	checkLogin(t, httpProxy, site)
	checkLogin(t, addressBook.Listener.Addr().String(), "http://blog.i2p")
}

func checkLogin(t *testing.T, httpProxy, site string) {
	ctx, cancel := context.WithTimeout(t.Context(), testkit.HangLimit)
	defer cancel()
	browser := exec.CommandContext(ctx, "chromium", "--headless", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--disable-quic",
		"--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync",
		"--user-data-dir="+t.TempDir(), "--proxy-server="+httpProxy, "--virtual-time-budget=30000", "--dump-dom", site)
	browser.WaitDelay = time.Second
	page, err := browser.Output()
	if want := "account: alice, inline script blocked"; !strings.Contains(string(page), want) {
		t.Errorf("at %s the browser shows %q (err = %v), want %q", site, page, err, want)
	}
}

// httpsApplication returns a web application whose login uses __Host- cookies, a CSRF check of
// Origin and Referer, and a strict Content-Security-Policy. The application's script logs in and
// shows the result.
func httpsApplication() http.Handler {
	const origin = "https://app.example"
	setCookie := func(w http.ResponseWriter, name, value string) {
		http.SetCookie(w, &http.Cookie{Name: name, Value: value, Path: "/", Secure: true, HttpOnly: true, Expires: time.Now().Add(time.Hour)})
	}
	cookie := func(r *http.Request, name string) string {
		if c, err := r.Cookie(name); err == nil {
			return c.Value
		}
		return "missing"
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, _ *http.Request) {
		setCookie(w, "__Host-csrf", "token")
		io.WriteString(w, `<!doctype html><body><script>window.inline = "ran"</script><script src="/app.js"></script>`)
	})
	mux.HandleFunc("GET /app.js", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/javascript")
		io.WriteString(w, `fetch("/login", {method: "POST", body: new URLSearchParams("user=alice&csrf=token")}).then(r => r.text()).catch(String)
			.then(text => { document.body.textContent = text + ", inline script " + (window.inline ?? "blocked") })`)
	})
	mux.HandleFunc("POST /login", func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Origin") != origin || !strings.HasPrefix(r.Referer(), origin+"/") || cookie(r, "__Host-csrf") != r.FormValue("csrf") {
			http.Error(w, fmt.Sprint("CSRF check failed: ", r.Header), http.StatusForbidden)
			return
		}
		setCookie(w, "__Host-session", r.FormValue("user"))
		http.Redirect(w, r, origin+"/account", http.StatusSeeOther)
	})
	mux.HandleFunc("GET /account", func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, "account: "+cookie(r, "__Host-session"))
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Host != "app.example" || r.Header.Get("X-Forwarded-Proto") != "https" {
			http.Redirect(w, r, origin+r.RequestURI, http.StatusMovedPermanently)
			return
		}
		w.Header().Set("Strict-Transport-Security", "max-age=31536000")
		w.Header().Set("Content-Security-Policy", "default-src 'none'; script-src "+origin+"/app.js; connect-src 'self'; upgrade-insecure-requests")
		mux.ServeHTTP(w, r)
	})
}

// startProgram runs a program until the test ends, and returns its output.
func startProgram(t *testing.T, program string, args ...string) *logtest.Buffer {
	output := new(logtest.Buffer)
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Stdout, cmd.Stderr, cmd.Env = output, output, append(os.Environ(), "HOME="+t.TempDir())
	testkit.Check(t, cmd.Start())
	t.Cleanup(func() {
		if cmd.Wait(); t.Failed() {
			t.Logf("output of %s:\n%s", args[0], output)
		}
	})
	return output
}
