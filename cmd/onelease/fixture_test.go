package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/internal/app/daemon"
	"github.com/onelease/onelease/internal/testkit"
	"github.com/onelease/onelease/internal/testkit/logtest"
	siteplugin "github.com/onelease/onelease/plugins/site"
	"github.com/onelease/onelease/test/embedded"
)

// A run is what came of the program.
type run struct {
	out, said string
	code      int
}

// inside runs a command within the test's process, as main does.
func inside(ctx context.Context, stdin string, args ...string) run {
	var out, said logtest.Buffer
	cmd := root()
	cmd.SetArgs(args)
	cmd.SetIn(strings.NewReader(stdin))
	cmd.SetOut(&out)
	cmd.SetErr(&said)
	err, code := cmd.ExecuteContext(ctx), 0
	if err != nil {
		fmt.Fprintln(&said, "onelease:", err)
		code = exitFailed
		if errors.As(err, new(usageError)) {
			code = exitUsage
		}
	}
	return run{out.String(), said.String(), code}
}

// try runs a command that ends by itself, with that on its stdin. Most need no process of their own,
// which takes longer to start, with -race, than the command takes. Those that write programs do: a
// program file can't be started while a process that has just begun still has it open for writing.
func try(t *testing.T, stdin string, args ...string) run {
	t.Helper()
	if args[0] != "plugin" {
		return inside(context.WithoutCancel(t.Context()), stdin, args...)
	}
	var out, said bytes.Buffer
	cmd := program(t, args...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(stdin), &out, &said
	err := cmd.Run()
	return run{out.String(), said.String(), code(t, err)}
}

// do is try that must succeed, and returns what it printed.
func do(t *testing.T, args ...string) string {
	t.Helper()
	r := try(t, "", args...)
	if r.code != 0 {
		t.Fatalf("onelease %s: exit code %d: %s", strings.Join(args, " "), r.code, r.said)
	}
	return r.out
}

// fails runs the program, which must fail and say all that is wanted, in one
// line and on stderr alone.
func fails(t *testing.T, want int, words []string, stdin string, args ...string) {
	t.Helper()
	r := try(t, stdin, args...)
	if r.code != want || r.out != "" {
		t.Errorf("onelease %s: exit code %d, want %d; it printed %q and said %q", strings.Join(args, " "), r.code, want, r.out, r.said)
	}
	for _, w := range words {
		if !strings.Contains(r.said, w) {
			t.Errorf("onelease %s: %q does not say %q", strings.Join(args, " "), r.said, w)
		}
	}
}

// A process is the program as it runs on.
type process struct {
	t   *testing.T
	cmd *exec.Cmd

	logtest.Buffer // its stderr
}

func (d *process) log() string { return d.String() }

// names fails the test at its end if the process has named one of the remotes above debug
// level.
func (d *process) names(none ...*embedded.Remote) {
	d.t.Cleanup(func() {
		for _, r := range none {
			d.KeepsQuiet(d.t, r.Destination())
		}
	})
}

func start(t *testing.T, args ...string) *process {
	t.Helper()
	return startCommand(t, program(t, args...))
}

func startCommand(t *testing.T, cmd *exec.Cmd) *process {
	t.Helper()
	d := &process{t: t, cmd: cmd}
	d.cmd.Stderr = d
	if err := d.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if d.cmd.ProcessState == nil {
			d.kill()
		}
	})
	return d
}

// kill is kill -9.
func (d *process) kill() {
	d.cmd.Process.Kill()
	_ = d.cmd.Wait()
}

// end is SIGTERM, after which it must exit with 0.
func (d *process) end() {
	d.t.Helper()
	d.cmd.Process.Signal(syscall.SIGTERM)
	if got := code(d.t, d.cmd.Wait()); got != 0 {
		d.t.Errorf("exit code %d after SIGTERM: %s", got, d.log())
	}
}

// says waits until it has logged it.
func (d *process) says(words string) {
	d.t.Helper()
	testkit.Until(d.t, "it logs "+words, func() bool { return strings.Contains(d.log(), words) })
}

// freeAddr is a port of the loopback that was free just now.
func freeAddr(t *testing.T) string {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	return ln.Addr().String()
}

// keyFile makes a Destination.
func keyFile(t *testing.T) string {
	t.Helper()
	keys, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "site.dat")
	if err := i2p.WriteKeyFile(path, keys, i2p.KeyBinary); err != nil {
		t.Fatal(err)
	}
	return path
}

// secretFile has mode 0600.
func secretFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// identityFile is an age identity: unlike a passphrase it opens in no time.
func identityFile(t *testing.T) string {
	return secretFile(t, "AGE-SECRET-KEY-184JMZMVQH3E6U0PSL869004Y3U2NYV7R30EU99CSEDNPH02YUVFSZW44VU\n")
}

// decode reads JSON that the program printed.
func decode[T any](t *testing.T, text string) (v T) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &v); err != nil {
		t.Fatalf("%v in %s", err, text)
	}
	return v
}

// servePlugin has the test binary be a plugin, of the version that is in the name by which it was
// started.
func servePlugin() {
	_, version, _ := strings.Cut(filepath.Base(os.Args[0]), "-")
	backend.Serve(&siteplugin.Service{}, backend.ServeName("site"), backend.ServeVersion(version))
}

// sitePlugin is the program of that plugin: a script, since the test binary is so large that copies
// of it and their checksums take a while.
func sitePlugin(t *testing.T, version string) string {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	name := "site-" + version
	link, path := filepath.Join(t.TempDir(), name), filepath.Join(t.TempDir(), name)
	syscall.ForkLock.RLock() // see try
	defer syscall.ForkLock.RUnlock()
	if err := errors.Join(os.Symlink(self, link), os.WriteFile(path, []byte("#!/bin/sh\nexec '"+link+"'\n"), 0o755)); err != nil {
		t.Fatal(err)
	}
	return path
}

// A deployment is a site with frontends on an embedded network, and a visitor there.
type deployment struct {
	*site
	network   *embedded.Network
	visitor   *embedded.Remote
	b32       string
	frontends []string // flags for backends
	i2cp      string   // address of a router
}

// newDeployment has a router that serves and one that publishes.
func newDeployment(t *testing.T) *deployment {
	t.Helper()
	d := &deployment{site: newSite(t), network: embedded.Start(embedded.Config{Members: 2, Profile: simnet.I2PD245})}
	t.Cleanup(d.network.Close)
	d.visitor = d.network.Remote()
	d.running["b1"].names(d.visitor)
	sam := freeAddr(t)
	for i, name := range []string{"member-1", "member-2"} {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		router := d.network.Router(name)
		go func() { _ = router.ServeI2CP(ln) }() // ends with the listener
		t.Cleanup(func() { ln.Close() })
		d.i2cp = ln.Addr().String()
		d.join("frontend", name)
		role := [][]string{{"--member", "--sam", sam}, {"--publisher"}}[i]
		start(t, append([]string{"frontend", "--dir", d.of(name), "--router", ln.Addr().String()}, role...)...).names(d.visitor)
	}
	d.frontends = []string{"--frontend", "member-1=" + sam}
	d.b32 = d.members().Destination
	return d
}

// backend runs one with those services.
func (d *deployment) backend(args ...string) *process {
	d.t.Helper()
	b := start(d.t, append(append([]string{"backend"}, d.frontends...), args...)...)
	b.says("backend started")
	b.names(d.visitor)
	return b
}

// get fetches a page by a stream of its own.
func (d *deployment) get(path string) (string, error) {
	client := http.Client{Timeout: 40 * time.Second, Transport: &http.Transport{DialContext: d.visitor.DialContext, DisableKeepAlives: true}}
	response, err := client.Get("http://" + d.b32 + path)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	return strings.TrimSpace(string(body)), err
}

func (d *deployment) wantPage(want string) {
	d.t.Helper()
	if got, err := d.get("/"); got != want || err != nil {
		d.t.Errorf("the page is %q, %v; want %q", got, err, want)
	}
}

// status of the backend that runs with that directory.
func (d *deployment) status(dir string) (s daemon.Status) {
	d.t.Helper()
	if err := json.Unmarshal([]byte(do(d.t, "backend", "status", "--dir", dir, "--json")), &s); err != nil {
		d.t.Fatal(err)
	}
	return s
}

// plugin is the process of the backend's only plugin, and its version.
func (d *deployment) plugin(dir string) (pid int, version string) {
	d.t.Helper()
	for _, i := range d.status(dir).Services[0].Instances {
		if i.State == "running" {
			return i.PID, i.Version
		}
	}
	return 0, ""
}

// page makes a directory with that front page, and a file that takes a while.
func page(t *testing.T, text string) string {
	t.Helper()
	dir := t.TempDir()
	for name, content := range map[string][]byte{"index.html": []byte(text), "large.bin": make([]byte, 8<<20)} {
		if err := os.WriteFile(filepath.Join(dir, name), content, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// begin begins a download and returns a function that reads the rest.
func (d *deployment) begin(path string) func() (int64, error) {
	d.t.Helper()
	client := http.Client{Transport: &http.Transport{DialContext: d.visitor.DialContext, DisableKeepAlives: true}}
	response, err := client.Get("http://" + d.b32 + path)
	if err != nil {
		d.t.Fatal(err)
	}
	d.t.Cleanup(func() { response.Body.Close() })
	return func() (int64, error) { return io.Copy(io.Discard, response.Body) }
}

// A site is a cluster of balancer processes and their operator.
type site struct {
	t        *testing.T
	dir      string
	keys     string
	identity string
	addrs    map[string]string
	running  map[string]*process
}

// newSite begins a cluster with one balancer.
func newSite(t *testing.T) *site {
	t.Helper()
	s := &site{
		t: t, dir: t.TempDir(), keys: keyFile(t), identity: identityFile(t),
		addrs: map[string]string{"b1": freeAddr(t)}, running: map[string]*process{},
	}
	do(t, "cluster", "init", "--dir", s.of("b1"), "--name", "b1", "--address", s.addrs["b1"], "--keys", s.keys, "--identity-file", s.identity)
	s.start("b1")
	s.await("b1 leads", func(m membersView) bool { return m.Leader == "b1" })
	return s
}

// of is the directory of a node.
func (s *site) of(name string) string { return filepath.Join(s.dir, name) }

// admin is where a balancer can be watched.
func (s *site) admin(name string) string { return "unix:" + filepath.Join(s.of(name), "admin.sock") }

// start runs a balancer.
func (s *site) start(name string) {
	s.t.Helper()
	s.running[name] = start(s.t, "balancer", "--dir", s.of(name), "--identity-file", s.identity, "--admin", s.admin(name))
	s.running[name].says("balancer started")
}

func (s *site) kill(name string) {
	s.running[name].kill()
	delete(s.running, name)
}

// access are the flags of a command that asks those that run.
func (s *site) access(dir string) []string {
	args := []string{"--dir", s.of(dir)}
	for name := range s.running {
		args = append(args, "--balancer", s.addrs[name])
	}
	return args
}

// cluster runs a cluster command as b1 would.
func (s *site) cluster(args ...string) string {
	s.t.Helper()
	return do(s.t, append(append([]string{"cluster"}, args...), s.access("b1")...)...)
}

// join makes a node, by token.
func (s *site) join(role, name string, more ...string) {
	s.t.Helper()
	token := s.cluster("invite", "--role", role, "--name", name)
	r := try(s.t, token, append([]string{"cluster", "join", "--dir", s.of(name)}, more...)...)
	if r.code != 0 || !strings.Contains(r.out, "Joined as "+role+" "+name) {
		s.t.Fatalf("join: exit code %d, %s%s", r.code, r.out, r.said)
	}
}

// add has another balancer join.
func (s *site) add(name string) {
	s.t.Helper()
	s.addrs[name] = freeAddr(s.t)
	s.join("balancer", name, "--address", s.addrs[name])
	s.start(name)
	s.await(name+" has a vote", func(m membersView) bool { return m.member(name).Voter })
}

func (s *site) members() membersView {
	s.t.Helper()
	return decode[membersView](s.t, s.cluster("members", "--json"))
}

func (s *site) await(what string, ok func(membersView) bool) {
	s.t.Helper()
	testkit.Until(s.t, what, func() bool { return ok(s.members()) })
}

// member is that of the ID, or nobody.
func (v membersView) member(id string) memberView {
	for _, m := range v.Members {
		if m.ID == id {
			return m
		}
	}
	return memberView{}
}
