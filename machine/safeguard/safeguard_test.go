package safeguard

import (
	"strings"
	"testing"

	"github.com/onelease/onelease/internal/tomlconf"
)

func TestRemovedServiceLosesNothing(t *testing.T) {
	service := func(name string, port int64, target string) Service {
		return Service{name, tomlconf.Table{"port": port, "target": target, "unique-local": false}}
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

func TestUniqueLocalAndNames(t *testing.T) {
	const (
		local   = "target = 'http://127.0.0.1:8080'\n"
		socket  = "target = 'unix:/run/app.sock'\n"
		on, off = "unique-local = true", "unique-local = false"
	)
	services := func(settings string) []Service {
		table, err := tomlconf.ParseTable(settings)
		if err != nil {
			t.Fatal(err)
		}
		return []Service{{"web", table}}
	}

	for _, test := range []struct{ change, now, next, want string }{
		{"the default is turned off", local, local + off, "unique-local"},
		{"it is turned off", local + on, local + "Unique-Local = false", "unique-local"},
		{"it is given up for another target", local + on, "target = 'http://[::1]'", "unique-local"},
		{"it is left to the default", local + on, local, ""},
		{"it is given up for a PROXY header", local + on, local + "proxy-protocol = 'v1'", "unique-local"},
		{"a PROXY header has turned it off", local + "proxy-protocol = 'v1'", local + "proxy-protocol = 'v1'\n" + off, ""},
		{"it stays off", local + off, local + off, ""},
		{"the default follows the target", local, socket, ""},
		{"it could not work", socket, socket + off, ""},
		{"the target is removed", local + on, "root = 'public'", ""},
		{"names is removed", local + "names = ['a.i2p']", local, ""},
	} {
		now := services(test.now)
		var names []string
		for _, loss := range now[0].Losses(now, services(test.next)) {
			names = append(names, loss.Name)
		}
		if got := strings.Join(names, " "); got != test.want {
			t.Errorf("losses if %s = %q, want %q", test.change, got, test.want)
		}
	}
}
