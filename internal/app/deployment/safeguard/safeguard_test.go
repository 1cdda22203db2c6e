package safeguard

import (
	"strings"
	"testing"

	"github.com/onelease/onelease/internal/lib/tomlconf"
)

func TestRemovedServiceLosesNothing(t *testing.T) {
	service := func(name string, port int64, target string) Service {
		return Service{name, tomlconf.Table{"port": port, "target": target}}
	}
	web, files := service("web", 80, "http://127.0.0.1:8080"), service("files", 81, "")
	web.Settings["unique-local"], web.Settings["max-posts"] = true, int64(5)

	for _, test := range []struct {
		change string
		next   []Service
		want   string
	}{
		{"removed", []Service{files}, ""},
		{"replaced by a service without a target", []Service{service("app", 80, ""), files}, "max-posts"},
		{"stripped", []Service{service("web", 80, web.target()), files}, "max-posts unique-local"},
		{"renamed and moved", []Service{service("www", 82, web.target()), files}, "max-posts unique-local"},
		{"merged into the other service", []Service{service("files", 81, web.target())}, "max-posts unique-local"},
		{"moved to the other service's port", []Service{service("web", 81, "")}, "max-posts"},
	} {
		var names []string
		for _, loss := range web.Losses([]Service{web, files}, test.next) {
			names = append(names, loss.Name)
		}
		if got := strings.Join(names, " "); got != test.want {
			t.Errorf("losses of a service that is %s = %q, want %q", test.change, got, test.want)
		}
	}
}
