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
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/machine/backendprocess"
	proxyplugin "github.com/onelease/onelease/plugins/proxy"
	siteplugin "github.com/onelease/onelease/plugins/site"
	"github.com/onelease/onelease/test/embedded"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/logtest"
)

// A runResult is the output and exit code of a command.
type runResult struct {
	stdout, stderr string
	code           int
}

// runInProcess runs a command in the test's process, as main does. It stops a command that runs for
// longer than testkit.HangLimit, such as a server that should have refused to start.
func runInProcess(ctx context.Context, stdin string, args ...string) runResult {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	limit := time.AfterFunc(testkit.HangLimit, cancel)

	var out, stderr logtest.Buffer
	cmd := root()
	cmd.SetIn(strings.NewReader(stdin))
	cmd.SetOut(&out)
	cmd.SetErr(&stderr)
	_, err := execute(ctx, cmd, args)
	code := 0
	if err != nil {
		fmt.Fprintln(&stderr, "onelease:", err)
		code = exitCode(err)
	}
	if !limit.Stop() {
		fmt.Fprintln(&stderr, "the test stopped the command after", testkit.HangLimit)
		code = -1 // as for a killed process
	}
	return runResult{out.String(), stderr.String(), code}
}

// try runs a command to completion with the given stdin. Most commands run in the test's process,
// because with -race starting a process takes longer than the command itself. Commands that write
// executables get their own process: a file cannot be executed while a newly forked child still has
// it open for writing.
func try(t *testing.T, stdin string, args ...string) runResult {
	t.Helper()
	if args[0] != "plugin" {
		return runInProcess(context.WithoutCancel(t.Context()), stdin, args...)
	}
	var out, stderr bytes.Buffer
	cmd := program(t, args...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(stdin), &out, &stderr
	testkit.Check(t, cmd.Start())
	err := waitOrKill(cmd)
	return runResult{out.String(), stderr.String(), code(t, err)}
}

// waitOrKill is like cmd.Wait, but kills a process that has not exited after testkit.HangLimit.
func waitOrKill(cmd *exec.Cmd) error {
	limit := time.AfterFunc(testkit.HangLimit, func() { cmd.Process.Kill() })
	defer limit.Stop()
	return cmd.Wait()
}

// combinedOutput is like cmd.CombinedOutput, with the limit of waitOrKill.
func combinedOutput(cmd *exec.Cmd) ([]byte, error) {
	var output bytes.Buffer
	cmd.Stdout = &output
	cmd.Stderr = &output
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	err := waitOrKill(cmd)
	return output.Bytes(), err
}

// do runs a command that must succeed, and returns its stdout.
func do(t *testing.T, args ...string) string {
	t.Helper()
	r := try(t, "", args...)
	if r.code != 0 {
		t.Fatalf("onelease %s: exit code %d: %s", strings.Join(args, " "), r.code, r.stderr)
	}
	return r.stdout
}

// fails runs a command that must exit with the code want, print nothing on stdout, and print all
// the given words on stderr.
func fails(t *testing.T, want int, words []string, stdin string, args ...string) {
	t.Helper()
	r := try(t, stdin, args...)
	if r.code != want || r.stdout != "" {
		t.Errorf("onelease %s: exit code %d, want %d; stdout %q, stderr %q", strings.Join(args, " "), r.code, want, r.stdout, r.stderr)
	}
	for _, w := range words {
		if !strings.Contains(r.stderr, w) {
			t.Errorf("onelease %s: stderr %q does not contain %q", strings.Join(args, " "), r.stderr, w)
		}
	}
}

// A process is a long-running onelease command.
type process struct {
	t   *testing.T
	cmd *exec.Cmd

	logtest.Buffer // stderr
}

func (d *process) log() string { return d.String() }

// checkNotLogged fails the test during cleanup if the process has logged one of the visitors above
// debug level.
func (d *process) checkNotLogged(visitors ...*embedded.Remote) {
	d.t.Cleanup(func() {
		for _, r := range visitors {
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

// kill sends SIGKILL to the process and its plugins, like a power cut, and waits for the process to exit.
// A plugin that survived would go on saving in a directory that the test removes.
func (d *process) kill() {
	plugins := childrenOf(d.cmd.Process.Pid)
	d.cmd.Process.Kill()
	for _, plugin := range plugins {
		plugin.Kill()
	}
	_ = d.cmd.Wait()
}

func childrenOf(pid int) (children []*os.Process) {
	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid))
	for _, list := range lists {
		text, _ := os.ReadFile(list) // the thread may have exited
		for field := range strings.FieldsSeq(string(text)) {
			children = append(children, testkit.Must(os.FindProcess(testkit.Must(strconv.Atoi(field)))))
		}
	}
	return children
}

// stop sends SIGTERM and checks that the process exits with code 0.
func (d *process) stop() {
	d.t.Helper()
	d.cmd.Process.Signal(syscall.SIGTERM)
	if got := code(d.t, waitOrKill(d.cmd)); got != 0 {
		d.t.Errorf("exit code after SIGTERM = %d, want 0; log:\n%s", got, d.log())
	}
}

// awaitLog waits until the process has logged text.
func (d *process) awaitLog(text string) {
	d.t.Helper()
	testkit.Until(d.t, "the process logs "+text, func() bool { return strings.Contains(d.log(), text) })
}

// keyFile generates a Destination and returns the path of its key file.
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

// secretFile writes text to a temporary file with mode 0600.
func secretFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// identityFile returns the path of an age identity, which decrypts much faster than a passphrase.
func identityFile(t *testing.T) string {
	return secretFile(t, "AGE-SECRET-KEY-184JMZMVQH3E6U0PSL869004Y3U2NYV7R30EU99CSEDNPH02YUVFSZW44VU\n")
}

// decode reads JSON that the program printed.
func decode[T any](t *testing.T, text string) (v T) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &v); err != nil {
		t.Fatalf("decode JSON: %v in %s", err, text)
	}
	return v
}

// proxyVersion makes a sitePlugin the proxy.
const proxyVersion = "proxy"

// servePlugin runs the test binary as a plugin. The version is taken from the program name.
func servePlugin() {
	_, version, _ := strings.Cut(filepath.Base(os.Args[0]), "-")
	if version == guestbookVersion {
		backend.Serve(backend.ServiceFunc(serveGuestbook))
	}
	if version == carelessVersion {
		backend.Serve(new(carelessService), backend.ServeVersion(forgery))
	}
	if version == proxyVersion {
		backend.Serve(new(proxyplugin.Service))
	}
	if version == sqliteVersion {
		backend.Serve(backend.ServiceFunc(serveSQLite))
	}
	if version == journalVersion {
		backend.Serve(backend.ServiceFunc(serveJournal))
	}
	backend.Serve(&siteplugin.Service{}, backend.ServeName("site"), backend.ServeVersion(version))
}

// sitePlugin returns the path of a site plugin with the given version. It is a wrapper script,
// because the test binary is too large to copy and checksum quickly.
func sitePlugin(t *testing.T, version string) string {
	t.Helper()
	switches.SkipUnlessConfines(t)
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

// newDeployment starts a deployment with one member and one publisher.
func newDeployment(t *testing.T) *deployment {
	t.Helper()
	d := &deployment{site: newSite(t), network: embedded.Start(embedded.Config{Members: 2, Profile: simnet.I2PD245})}
	t.Cleanup(d.network.Close)
	d.visitor = d.network.Remote()
	d.running["b1"].checkNotLogged(d.visitor)
	sam := testkit.ReserveAddr(t)
	for i, name := range []string{"member-1", "member-2"} {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		router := d.network.Router(name)
		go func() { _ = router.ServeI2CP(ln) }() // returns when the listener closes
		t.Cleanup(func() { ln.Close() })
		d.i2cp = ln.Addr().String()
		d.join("frontend", name)
		role := [][]string{{"--member", "--sam", sam}, {"--publisher"}}[i]
		start(t, append([]string{"frontend", "--dir", d.nodeDir(name), "--router", ln.Addr().String()}, role...)...).checkNotLogged(d.visitor)
	}
	d.frontends = []string{"--frontend", "member-1=" + sam}
	d.b32 = d.members().Destination
	return d
}

// backend starts a backend with the given flags.
func (d *deployment) backend(args ...string) *process {
	d.t.Helper()
	b := start(d.t, append(append([]string{"backend"}, d.frontends...), args...)...)
	b.awaitLog("backend started")
	b.checkNotLogged(d.visitor)
	return b
}

// get fetches a page over a new stream.
func (d *deployment) get(path string) (string, error) {
	client := http.Client{Timeout: time.Minute, Transport: &http.Transport{DialContext: d.visitor.DialContext, DisableKeepAlives: true}}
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
		d.t.Errorf("page = %q, %v; want %q", got, err, want)
	}
}

// backendStatus returns the status of the backend that runs in dir, which need not be ready.
func backendStatus(t *testing.T, dir string) backendprocess.Status {
	t.Helper()
	r := try(t, "", "status", "--dir", dir, "--json")
	if r.stdout == "" {
		t.Fatalf("onelease status: exit code %d: %s", r.code, r.stderr)
	}
	return decode[struct{ Status backendprocess.Status }](t, r.stdout).Status
}

// status returns the status of the backend that runs in dir.
func (d *deployment) status(dir string) backendprocess.Status {
	d.t.Helper()
	return backendStatus(d.t, dir)
}

// plugin returns the process ID and version of the backend's only plugin.
func (d *deployment) plugin(dir string) (pid int, version string) {
	d.t.Helper()
	for _, i := range d.status(dir).Services[0].Instances {
		if i.State == "running" {
			return i.PID, i.Version
		}
	}
	return 0, ""
}

// page returns a directory with an index page containing text, and a large file.
func page(t *testing.T, text string) string {
	t.Helper()
	dir := t.TempDir()
	for name, content := range map[string][]byte{"index.html": []byte(text), "large.bin": make([]byte, 8<<20)} {
		testkit.WriteFile(t, filepath.Join(dir, name), content, 0o644)
	}
	return dir
}

// readOnlyPage is like page, for a plugin that is to have no data.
func readOnlyPage(t *testing.T, text string) string {
	t.Helper()
	dir := page(t, text)
	testkit.Check(t, os.Chmod(dir, 0o555))
	t.Cleanup(func() { testkit.Check(t, os.Chmod(dir, 0o755)) })
	return dir
}

// markStoppedEmpty stands in for an earlier stop at which a plugin saved nothing. Its next release needs no pause.
func markStoppedEmpty(t *testing.T, siteDir, service string) {
	t.Helper()
	testkit.Check(t, plugindata.Of(siteDir, service).SetStoppedEmpty(true))
}

// startDownload starts a download and returns a function that reads the rest.
func (d *deployment) startDownload(path string) func() (int64, error) {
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

// newSite starts a cluster with one balancer.
func newSite(t *testing.T) *site {
	t.Helper()
	s := &site{
		t: t, dir: testkit.SocketDir(t), keys: keyFile(t), identity: identityFile(t),
		addrs: map[string]string{"b1": testkit.ReserveAddr(t)}, running: map[string]*process{},
	}
	do(t, "cluster", "init", "--dir", s.nodeDir("b1"), "--name", "b1", "--address", s.addrs["b1"], "--keys", s.keys, "--identity-file", s.identity)
	s.start("b1")
	s.await("b1 leads", func(m membersView) bool { return m.Leader == "b1" })
	return s
}

// nodeDir returns the directory of a node.
func (s *site) nodeDir(name string) string { return filepath.Join(s.dir, name) }

// admin returns the address of a balancer's admin server.
func (s *site) admin(name string) string {
	return "unix:" + filepath.Join(s.nodeDir(name), "admin.sock")
}

// start runs a balancer.
func (s *site) start(name string) {
	s.t.Helper()
	s.running[name] = start(s.t, "balancer", "--dir", s.nodeDir(name), "--identity-file", s.identity, "--admin", s.admin(name))
	s.running[name].awaitLog("balancer started")
}

func (s *site) kill(name string) {
	s.running[name].kill()
	delete(s.running, name)
}

// access returns the flags with which a command reaches the running balancers.
func (s *site) access(dir string) []string {
	args := []string{"--dir", s.nodeDir(dir)}
	for name := range s.running {
		args = append(args, "--balancer", s.addrs[name])
	}
	return args
}

// cluster runs a cluster command with b1's directory.
func (s *site) cluster(args ...string) string {
	s.t.Helper()
	return s.do(append([]string{"cluster"}, args...)...)
}

// do runs a command with b1's directory.
func (s *site) do(args ...string) string {
	s.t.Helper()
	return do(s.t, append(args, s.access("b1")...)...)
}

// join invites a node and joins it to the cluster.
func (s *site) join(role, name string, more ...string) {
	s.t.Helper()
	token := s.cluster("invite", "--role", role, "--name", name)
	r := try(s.t, token, append([]string{"cluster", "join", "--dir", s.nodeDir(name)}, more...)...)
	if r.code != 0 || !strings.Contains(r.stdout, "Joined as "+role+" "+name) {
		s.t.Fatalf("join: exit code %d, %s%s", r.code, r.stdout, r.stderr)
	}
}

// add joins and starts another balancer, and waits until it is a voter.
func (s *site) add(name string) {
	s.t.Helper()
	s.addrs[name] = testkit.ReserveAddr(s.t)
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

// member returns the member with the given ID, or the zero value.
func (v membersView) member(id string) memberView {
	for _, m := range v.Members {
		if m.ID == id {
			return m
		}
	}
	return memberView{}
}

// adminTokenFile returns the file with the token of the process's admin address, which its log names.
func (p *process) adminTokenFile() string {
	p.awaitLog("admin server listening")
	return regexp.MustCompile(`token-file=(\S+)`).FindStringSubmatch(p.log())[1]
}
