package admin

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// Each site has its own verdict, metrics and history, and those of the unnamed one are as without sites.
func TestJoinSite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := watched(t, func() *Snapshot {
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
					t.Errorf("no %q in %s:\n%s", want, path, text)
				}
			}
		}
		r := reported(t, w)
		if main, blog := r.OfSite(""), r.OfSite("blog"); r.Ready || !main.Ready || blog.Ready || blog.NotReadySince == nil || blog.Checks[0].Name != "members" {
			t.Errorf("%+v\n%+v", main, blog)
		}
	})
}
