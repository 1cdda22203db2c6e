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

func TestNames(t *testing.T) {
	const (
		open  = "target = 'http://127.0.0.1:8080'\n"
		named = open + "names = ['a.i2p']\n"
	)
	services := func(settings string) []Service {
		table, err := tomlconf.ParseTable(settings)
		if err != nil {
			t.Fatal(err)
		}
		return []Service{{"web", table}}
	}

	for _, test := range []struct{ change, now, next, want string }{
		{"removed", named, open, "names"},
		{"emptied", named, open + "names = []", "names"},
		{"removed on another port", named, open + "port = 81", "names"},
		{"bypassed by TCP", named, "target = 'tcp://127.0.0.1:8080'", "names"},
		{"capitalized and then removed", open + "Names = ['b32']", open, "names"},
		{"capitalized", named, open + "Names = ['a.i2p']", ""},
		{"kept", named, named, ""},
		{"added", open, named, ""},
		{"extended", named, open + "names = ['a.i2p', 'b.i2p']", ""},
		{"replaced", named, open + "names = ['b32']", ""},
		{"empty and then removed", open + "names = []", open, ""},
		{"removed with the target", named, "root = 'public'", ""},
		{"a plugin's own setting", "names = ['alice']", open, ""},
	} {
		now := services(test.now)
		var names []string
		for _, loss := range now[0].Losses(now, services(test.next)) {
			names = append(names, loss.Name)
		}
		if got := strings.Join(names, " "); got != test.want {
			t.Errorf("losses if names is %s = %q, want %q", test.change, got, test.want)
		}
	}
}
