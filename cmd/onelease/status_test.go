package main

import (
	"encoding/json"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/test/testkit"
)

// TestAdminRefused checks the errors for admin addresses that are invalid, unreachable or exposed
// without a token.
func TestAdminRefused(t *testing.T) {
	t.Parallel()
	short := testkit.WriteFile(t, filepath.Join(testkit.SocketDir(t), "secret"), "short\n", 0o600)
	for _, c := range []struct {
		code int
		want []string
		args []string
	}{
		{exitUsage, []string{"no node specified"}, []string{"status"}},
		{exitUsage, []string{"no node specified"}, []string{"status", "--dir", "d", "--admin", "127.0.0.1:1"}},
		{exitUsage, []string{"--every 0s"}, []string{"status", "--admin", "127.0.0.1:1", "--every", "0s"}},
		{exitUsage, []string{"want host:port"}, []string{"status", "--admin", "7680"}},
		{exitFailed, []string{"no node responds"}, []string{"status", "--admin", testkit.ReserveAddr(t)}},
		{exitFailed, []string{"openssl rand"}, []string{"status", "--admin", testkit.ReserveAddr(t), "--token-file", short}},
		{exitFailed, []string{"no node responds"}, []string{"status", "--dir", testkit.SocketDir(t)}},
		{exitUsage, []string{"not a loopback address", "--admin-token-file"}, []string{"sam", "--router", "a=127.0.0.1:1", "--listen", "127.0.0.1:0", "--udp", "none", "--admin", "0.0.0.0:0"}},
		{exitUsage, []string{"not a loopback address", "--admin-token-file"}, []string{"backend", "--keys", keyFile(t), "--frontend", "a=127.0.0.1:1", "--builtin", "echo", "--admin", ":7680"}},
		{exitUsage, []string{"file exists and is not a socket"}, []string{"sam", "--router", "a=127.0.0.1:1", "--listen", "127.0.0.1:0", "--udp", "none", "--admin", "unix:" + filepath.Clean(short)}},
	} {
		fails(t, c.code, c.want, "", c.args...)
	}
}

// wantReady checks that onelease status reports the backend in dir as ready.
func (d *deployment) wantReady(dir string) {
	d.t.Helper()
	text := do(d.t, "status", "--dir", dir)
	for _, want := range []string{"backend worker is ready\n", "[+] service site: 1 running\n", "[+] signing: delegation valid for ", d.b32} {
		if !strings.Contains(text, want) {
			d.t.Errorf("status does not contain %q:\n%s", want, text)
		}
	}
}

// TestStatusSince checks that the status shows when a fault began, according to the node's clock.
func TestStatusSince(t *testing.T) {
	t.Parallel()
	since := time.Date(2026, 11, 26, 4, 31, 7, 0, time.UTC)
	report := admin.Report{
		Role: admin.RoleFrontend, Name: "router-1", At: since.Add(12 * time.Second), NotReadySince: &since,
		Checks: []admin.Check{{Name: "router", Text: "no session: refused", Since: &since}, {Name: "drain", OK: true, Text: "none"}},
		Status: json.RawMessage("{}"),
	}
	var text strings.Builder
	nodeView(report).text(&text)
	want := "frontend router-1 is NOT READY since 04:31:07Z, 12 s\n[-] router: no session: refused (since 04:31:07Z, 12 s)\n[+] drain: none\n"
	if !strings.HasPrefix(text.String(), want) {
		t.Errorf("status:\n%swant prefix:\n%s", text.String(), want)
	}
}

func TestStatusShowsTheVerdict(t *testing.T) {
	v := nodeView{
		Role:   admin.RoleUp,
		Status: json.RawMessage(`{"sites": [{"name": "main"}, {"name": "shop"}]}`),
		Verdict: &admin.Verdict{
			Headline: "Not serving shop: no owner; 1 more fault",
			Faults:   []admin.Fault{{Text: "Not serving shop: no owner"}, {Text: "1 of 3 machines is down: west"}},
			Sites:    []admin.Site{{Name: "main", State: admin.SiteServing}, {Name: "shop", State: admin.SiteDown}},
		},
	}
	const want = "up is NOT READY\nVerdict      Not serving shop: no owner; 1 more fault\n             1 of 3 machines is down: west\n"
	for _, view := range []view{v, briefView(v)} {
		var text strings.Builder
		view.text(&text)
		if got := text.String(); !strings.HasPrefix(got, want) || strings.Count(got, "NOT READY here; site serving") != 1 {
			t.Errorf("status:\n%swant main to be served, and the prefix:\n%s", got, want)
		}
	}
}

func TestFirstLineWarnsOfDelivery(t *testing.T) {
	const warning = "up is ready, but the delivery of most responses is unconfirmed\n"
	for check, want := range map[string]string{"delivery": warning, "blog/delivery": warning, "overload": "up is ready\n"} {
		var got strings.Builder
		nodeView{Role: "up", Ready: true, Checks: []admin.Check{{Name: check, Advisory: true}}}.writeState(&got)
		if got.String() != want {
			t.Errorf("first line with the warning %s = %q, want %q", check, &got, want)
		}
	}
}
