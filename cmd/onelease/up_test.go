package main

import (
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/operator/manage"
	"github.com/onelease/onelease/test/embedded"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// An upWorld is an embedded network with a visitor, and with routers that are reached over I2CP.
type upWorld struct {
	t       *testing.T
	network *embedded.Network
	visitor *embedded.Remote
	routers []string // flags
	dir     string
	workDir string // of the process; the test's own if it is empty
}

// newUpWorld starts two members and a publisher. Like i2pd 2.58, they invert the option
// i2cp.dontPublishLeaseSet.
func newUpWorld(t *testing.T) *upWorld {
	t.Helper()
	w := &upWorld{t: t, network: embedded.Start(embedded.Config{}), dir: filepath.Join(testkit.SocketDir(t), "site-1")}
	t.Cleanup(w.network.Close)
	for _, r := range []struct{ flag, name, roles string }{{"a", "member-1", "member"}, {"b", "member-2", "member"}, {"c", "publisher", "publisher"}} {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { ln.Close() })
		router := w.network.Router(r.name)
		go func() { _ = router.ServeI2CP(ln) }() // returns when the listener closes
		w.routers = append(w.routers, "--router", r.flag+"="+ln.Addr().String()+","+r.roles)
	}
	w.visitor = w.network.Remote()
	return w
}

// up starts onelease up and returns the JSON that it prints on startup.
func (w *upWorld) up(args ...string) (*process, upView) {
	w.t.Helper()
	p := &process{t: w.t, cmd: program(w.t, append([]string{"up", "--json", "--dir", w.dir}, args...)...)}
	p.cmd.Dir = w.workDir
	p.cmd.Stderr = p
	out, err := p.cmd.StdoutPipe()
	if err == nil {
		err = p.cmd.Start()
	}
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() {
		if p.cmd.ProcessState == nil {
			p.kill()
		}
	})
	if w.visitor != nil {
		p.checkNotLogged(w.visitor)
	}
	var v upView
	if err := json.NewDecoder(out).Decode(&v); err != nil {
		w.t.Fatalf("decode startup output: %v; log:\n%s", err, p.log())
	}
	return p, v
}

// get fetches a page over a new stream.
func (w *upWorld) get(b32, path string) (string, error) { return getAs(w.visitor, b32, path) }

func getAs(visitor *embedded.Remote, b32, path string) (string, error) {
	client := http.Client{Timeout: testkit.HangLimit, Transport: &http.Transport{DialContext: visitor.DialContext, DisableKeepAlives: true}}
	response, err := client.Get("http://" + b32 + path)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	return strings.TrimSpace(string(body)), err
}

func (w *upWorld) wantPage(b32, want string) {
	w.t.Helper()
	if got, err := w.get(b32, "/"); got != want || err != nil {
		w.t.Errorf("page = %q, %v; want %q", got, err, want)
	}
}

func (w *upWorld) status() upprocess.Status {
	w.t.Helper()
	report := decode[struct {
		Status upprocess.Status `json:"status"`
	}](w.t, try(w.t, "", "status", "--dir", w.dir, "--json").stdout)
	return report.Status
}

// TestUp checks the life cycle of a site with generated keys: startup, status, a drain, the loss of
// a router, and a restart at the same address.
func TestUp(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	w := newUpWorld(t)
	args := append(w.routers, "--site", page(t, "hello"))
	p, v := w.up(args...)
	if v.MadeKeys != filepath.Join(w.dir, "destination.dat") || v.URL != "http://"+v.Destination+"/" || len(v.Routers) != 3 {
		t.Errorf("up printed %+v, want generated keys, the site's URL and 3 routers", v)
	}
	w.wantPage(v.Destination, "hello")
	p.awaitLog("the site is served")
	for _, words := range []string{"router session opened\" router=a dontPublishLeaseSet=inverted", "router tunnels built\" router=b", "routers=2 of=2"} {
		p.awaitLog(words)
	}
	if n := strings.Count(p.log(), "this balancer leads"); n != 1 {
		t.Errorf("leadership was logged %d times, want once:\n%s", n, p.log())
	}
	text := do(t, "status", "--dir", w.dir)
	for _, want := range []string{"up is ready\n", "[+] members: 2 up\n", "[+] publishers: 1 up\n", "[+] leaseset: leases ", " of 2 routers", "publisher  up", "site     builtin", "GATEWAY"} {
		if !strings.Contains(text, want) {
			t.Errorf("status does not contain %q:\n%s", want, text)
		}
	}
	w.wantDoctor(v.Destination)
	second := append([]string{"up", "--dir", w.dir}, args...)
	fails(t, exitFailed, []string{"another process uses the control socket", "another directory"}, "", second...)
	fails(t, exitFailed, []string{"stop the program that has it open"}, "", append(second, "--control", filepath.Join(testkit.SocketDir(t), "c"))...)

	// Drain a router, and undrain it.
	if got := do(t, "drain", "a", "--dir", w.dir); got != "Router a is draining.\n" {
		t.Errorf("drain output = %s, want router a draining", got)
	}
	if text := try(t, "", "status", "--dir", w.dir).stdout; !strings.Contains(text, "[!] drain a: taken out of service") || !strings.Contains(text, "draining, ") {
		t.Errorf("status during the drain:\n%s\nwant router a draining", text)
	}
	fails(t, exitFailed, []string{"no other member"}, "", "drain", "b", "--dir", w.dir)
	fails(t, exitFailed, []string{"there are a, b, c"}, "", "drain", "d", "--control", v.Control)
	fails(t, exitFailed, []string{"stop it directly"}, "", "drain", "c", "--dir", w.dir)
	w.wantPage(v.Destination, "hello")
	w.wantDrained("a", "b")
	if got := do(t, "undrain", "a", "--dir", w.dir); got != "Router a is in service.\n" {
		t.Errorf("undrain output = %s, want router a in service", got)
	}

	// Kill a member while visitors arrive, and then kill the process.
	w.network.Router("member-2").Kill()
	var visitors sync.WaitGroup
	for range 2 {
		visitor := w.network.Remote()
		visitors.Go(func() {
			if got, err := getAs(visitor, v.Destination, "/"); got != "hello" || err != nil {
				t.Errorf("page after losing a member = %q, %v; want hello", got, err)
			}
		})
	}
	testkit.Until(t, "the lost member is reported", func() bool {
		s := w.status()
		return s.Balancer.LeaseSet.Routers == 1 && !s.Frontends[1].RouterUp
	})
	visitors.Wait()
	p.kill()
	if r := try(t, "", "doctor", "--quick", "--running", "--dir", w.dir); r.code != exitFailed || !strings.Contains(r.stdout, "fail  cluster "+w.dir) || !strings.Contains(r.stdout, "-> Start it with this --dir") {
		t.Errorf("doctor of a stopped site: exit code %d, want a failure with a hint to start it:\n%s", r.code, r.stdout)
	}

	again, v2 := w.up(append(w.routers, "--echo")...)
	if v2.Destination != v.Destination || v2.MadeKeys != "" {
		t.Errorf("up printed %+v after a restart, want the same Destination and no new keys", v2)
	}
	again.stop()
	if _, err := os.Stat(v.Control); err == nil {
		t.Error("control socket exists after exit, want it removed")
	}
	if err := os.Remove(v.MadeKeys); err != nil {
		t.Fatal(err)
	}
	fails(t, exitUsage, []string{"has the state of a Destination but not its keys", "--keys"}, "", second...)
}

// wantDrained checks drain --wait for each member. It returns immediately for the member without a
// visitor. For the other it keeps waiting, because the visitor stays for two minutes, and fails
// when the drain is undone.
func (w *upWorld) wantDrained(names ...string) {
	w.t.Helper()
	served := map[string]int{}
	for _, f := range w.status().Backend.Frontends {
		served[f.Name] = f.Remotes
	}
	for _, name := range names {
		for _, other := range names {
			if other != name {
				do(w.t, "undrain", other, "--dir", w.dir)
			}
		}
		if served[name] == 0 {
			if got := do(w.t, "drain", name, "--dir", w.dir, "--wait"); !strings.Contains(got, "can be stopped: it has no visitors.") {
				w.t.Errorf("drain --wait output without visitors = %s, want it to finish", got)
			}
			continue
		}
		p := start(w.t, "drain", name, "--dir", w.dir, "--wait")
		p.awaitLog(name + " is draining: 1 visitor left, closing in ")
		do(w.t, "undrain", name, "--dir", w.dir)
		if got := code(w.t, waitOrKill(p.cmd)); got != exitFailed || !strings.Contains(p.log(), manage.ErrUndrained.Error()) {
			w.t.Errorf("exit code of drain --wait after undrain = %d, want a failure with errUndrained; log:\n%s", got, p.log())
		}
	}
}

// TestUpProxy checks a proxy and a plugin that are configured by a file, and which changes to the
// file SIGHUP applies.
func TestUpProxy(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	w := newUpWorld(t)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(func(rw http.ResponseWriter, _ *http.Request) { io.WriteString(rw, "behind") })}
	go server.Serve(ln)
	t.Cleanup(func() { server.Close() })
	keys := keyFile(t)
	own, err := i2p.ReadKeyFile(keys)
	if err != nil {
		t.Fatal(err)
	}
	file, program := filepath.Join(t.TempDir(), "up.toml"), sitePlugin(t, "1.0")
	text := func(root, more string) string {
		return "keys = \"" + keys + "\"\n" + more + "[[service]]\nbuiltin = \"proxy\"\nsettings = { target = \"http://" + ln.Addr().String() + "\" }\n" +
			"[[service]]\nname = \"files\"\npath = \"" + program + "\"\nsettings = { port = 81, root = \"" + root + "\" }\n"
	}
	one, two := page(t, "one"), page(t, "two")
	testkit.WriteFile(t, file, text(one, ""), 0o644)
	p, v := w.up(append(w.routers, "--config", file)...)
	if v.Destination != own.Destination.Base32() || v.MadeKeys != "" {
		t.Errorf("up printed %+v, want the Destination of the given keys", v)
	}
	w.wantPage(v.Destination, "behind")
	// The proxy receives the port's streams until the plugin has opened it.
	testkit.Until(t, "the plugin serves on port 81", func() bool {
		got, _ := w.get(v.Destination+":81", "/")
		return got == "one"
	})
	reload := func(text, wantLog string) {
		t.Helper()
		testkit.WriteFile(t, file, text, 0o644)
		p.cmd.Process.Signal(syscall.SIGHUP)
		p.awaitLog(wantLog)
	}
	reload(text(two, "tunels = 2\n"), `unknown key \"tunels\": did you mean \"tunnels\"?`)
	reload(text(two, "tunnels = 2\n"), "tunnels: nothing was changed")
	reload(strings.Replace(text(two, ""), "{ target", "{ port = 81, target", 1), "port is in use")
	w.wantPage(v.Destination, "behind")
	w.wantPage(v.Destination+":81", "one")
	reload(text(two, ""), "changed plugins reloaded")
	w.wantPage(v.Destination+":81", "two")
	if got := do(t, "plugin", "reload", "files", "--dir", w.dir); !strings.Contains(got, "files") {
		t.Errorf("plugin reload output = %s, want it to name the service files", got)
	}
	reload(text(two, "")+"[[service]]\nname = \"bad\"\npath = \""+program+"\"\nsettings = { port = 82, rot = 1 }\n", "service bad: ")
	reload(text(one, "")+"[[service]]\nname = \"more\"\npath = \""+program+"\"\nsettings = { port = 82, root = \""+two+"\" }\n", "service=more")
	testkit.Until(t, "the added plugin serves on port 82", func() bool {
		got, _ := w.get(v.Destination+":82", "/")
		return got == "two"
	})
	w.wantPage(v.Destination+":81", "one")
	p.stop()
}

// startDownload starts downloading a file that is larger than all buffers on the path, and returns
// a function that reads the rest.
func (w *upWorld) startDownload(b32 string) func() (int64, error) {
	w.t.Helper()
	client := http.Client{Transport: &http.Transport{DialContext: w.visitor.DialContext, DisableKeepAlives: true}}
	response, err := client.Get("http://" + b32 + "/large.bin")
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { response.Body.Close() })
	return func() (int64, error) { return io.Copy(io.Discard, response.Body) }
}

// TestUpDrains checks that the only machine exits cleanly although a stream stays open, and fails at a
// shorter drain limit or a second signal.
func TestUpDrains(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	const large = 8 << 20 // bytes; more than the buffers of a stream hold
	w := newUpWorld(t)
	root := t.TempDir()
	testkit.WriteFile(t, filepath.Join(root, "large.bin"), strings.Repeat("x", large), 0o644)
	args := append(w.routers, "--site", root)
	p, v := w.up(args...)
	w.startDownload(v.Destination)
	p.cmd.Process.Signal(syscall.SIGTERM)
	p.awaitLog("no other machine serves new visitors")
	if got := code(t, waitOrKill(p.cmd)); got != 0 {
		t.Errorf("exit code = %d, want 0; log:\n%s", got, p.log())
	}
	for _, c := range []struct{ limit, wantLog string }{{"1s", "exited with open streams, after 1s"}, {"1m", "exited with open streams"}} {
		w.dir = testkit.SocketDir(t) // a new Destination gets its first tunnels immediately
		p, v := w.up(append(args, "--drain-limit", c.limit)...)
		_ = w.startDownload(v.Destination) // the rest is never read
		p.cmd.Process.Signal(syscall.SIGTERM)
		p.awaitLog("sites draining")
		if c.limit == "1m" {
			p.cmd.Process.Signal(syscall.SIGTERM)
		}
		if got := code(t, waitOrKill(p.cmd)); got != exitFailed || !strings.Contains(p.log(), c.wantLog) {
			t.Errorf("exit code = %d with a drain limit of %s, want a failure that reports open streams; log:\n%s", got, c.limit, p.log())
		}
	}
}

// TestUpRefused checks that errors name the mistake and that nothing is started.
func TestUpRefused(t *testing.T) {
	t.Parallel()
	dir := testkit.SocketDir(t)
	keys, open := keyFile(t), filepath.Join(dir, "open.dat")
	text, err := os.ReadFile(keys)
	if err != nil {
		t.Fatal(err)
	}
	testkit.WriteFile(t, open, string(text), 0o644)
	other := t.TempDir()
	if err := os.Rename(keyFile(t), filepath.Join(other, "destination.dat")); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		code int
		want []string
		args string
	}{
		{exitUsage, []string{"--dir is not set"}, "R --echo"},
		{exitUsage, []string{"no router: ", "--router NAME=HOST:PORT"}, "D --echo"},
		{exitUsage, []string{"no router is a publisher", "small, dedicated router"}, "D --echo --router a=127.0.0.1:1,member"},
		{exitUsage, []string{"no router is a member"}, "D --echo --router a=127.0.0.1:1,publisher"},
		{exitUsage, []string{"a refuge uses a different key", "router of its own"}, "D R --echo --router b=127.0.0.1:2,refuge,member"},
		{exitUsage, []string{`two routers are named "a"`}, "D R --echo --router a=127.0.0.1:2"},
		{exitUsage, []string{`router "A!"`, "1 to 64 of a-z"}, "D R --echo --router A!=127.0.0.1:2"},
		{exitUsage, []string{"want host:port of its I2CP"}, "D --echo --router a=7654"},
		{exitUsage, []string{"192.0.2.1:7654 is not on this machine"}, "D --echo --router a=192.0.2.1:7654"},
		{exitUsage, []string{"nothing to serve", "--proxy"}, "D R"},
		{exitUsage, []string{"does not exist", "/nowhere"}, "D R --site /nowhere"},
		{exitUsage, []string{"target"}, "D R --proxy gopher://x"},
		{exitUsage, []string{"--tunnels 17", "1 to 16"}, "D R --echo --tunnels 17"},
		{exitUsage, []string{"--hops 8", "1 to 7"}, "D R --echo --hops 8"},
		{exitUsage, []string{"--hops 0", "-1 for none"}, "D R --echo --hops 0"},
		{exitUsage, []string{"--drain-limit 0s", "more than 0s"}, "D R --echo --drain-limit 0s"},
		{exitUsage, []string{"--admin-token-file", "require --admin"}, "D R --echo --admin-token-file x"},
		{exitUsage, []string{"/nowhere"}, "D R --echo --keys /nowhere"},
		{exitUsage, []string{"chmod 600"}, "D R --echo --keys OPEN"},
		{exitUsage, []string{"holds the keys of another Destination"}, "--dir OTHER R --echo --keys KEYS"},
		{exitUsage, []string{"want a private key file"}, "D R --echo --keys SELF"},
		{exitUsage, []string{"frontend x of a cluster"}, "--dir NODE R --echo"},
	} {
		node := filepath.Join(dir, "node")
		if err := os.MkdirAll(node, 0o700); err != nil {
			t.Fatal(err)
		}
		testkit.WriteFile(t, filepath.Join(node, "node.json"), `{"cluster": "c", "role": "frontend", "name": "x"}`, 0o644)
		args := strings.NewReplacer("NODE", node, "OTHER", other, "KEYS", keys, "OPEN", open, "SELF", filepath.Join(node, "node.json"), "D ", "--dir "+filepath.Join(dir, "d")+" ", "R", "--router a=127.0.0.1:1").Replace(c.args)
		fails(t, c.code, c.want, "", append([]string{"up"}, strings.Fields(args)...)...)
	}
	if _, err := os.Stat(filepath.Join(dir, "d")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("stat of the state directory after failed starts: %v, want ErrNotExist", err)
	}
	fails(t, exitFailed, []string{"onelease up is not running with --dir"}, "", "drain", "a", "--dir", dir)
	fails(t, exitFailed, []string{"no such file"}, "", "drain", "a", "--control", filepath.Join(dir, "c"))
	fails(t, exitUsage, []string{"--dir and --control"}, "", "drain", "a", "--control", "c", "--dir", "d")
	fails(t, exitUsage, []string{"--dir is not set"}, "", "drain", "a")
}
