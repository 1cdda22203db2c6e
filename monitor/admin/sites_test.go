package admin

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// TestJoinSite checks that each site has its own readiness, metrics and history, and that those of
// the unnamed site have no site label.
func TestJoinSite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestWatcher(t, func() *Snapshot {
			s := &Snapshot{Role: RoleUp}
			for visitors, name := range []string{"", "blog"} {
				part := new(Snapshot)
				part.Need("members", name == "", "up", "down")
				Measure(part, "onelease_backend_remotes", 70+visitors)
				Measure(part, "onelease_backend_frontend_remotes", 70+visitors, "a")
				s.JoinSite(name, part)
			}
			return s
		})
		time.Sleep(time.Minute)
		for path, want := range map[string][]string{
			"/readyz":                 {"[+] members: up", "[-] blog/members: down"},
			"/metrics":                {"\nonelease_backend_remotes 70\n", "\nonelease_backend_remotes{site=\"blog\"} 71\n", "\nonelease_ready{site=\"blog\"} 0\n"},
			"/history.json":           {"70,70"},
			"/history.json?site=blog": {"71,71"},
		} {
			for _, want := range want {
				if _, text := get(w.Handler(), path); !strings.Contains(text, want) {
					t.Errorf("want %q in %s:\n%s", want, path, text)
				}
			}
		}
		r := getReport(t, w)
		if main, blog := r.OfSite(""), r.OfSite("blog"); r.Ready || !main.Ready || blog.Ready || blog.NotReadySince == nil || blog.Checks[0].Name != "members" {
			t.Errorf("main = %+v\nblog = %+v\nwant only main ready", main, blog)
		}
	})
}
