package oneleaserouters

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/testkit"
)

// applicationSites is the file of docs/applications.md.
const applicationSites = `
[[site]]
name = "forum"
service = [{ builtin = "proxy", settings = { target = "http://127.0.0.1:8000" } }]

[[site]]
name = "chat"
one-at-a-time = ["east", "west", "north"]
failover-delay = "20s"  # a chat server has little to lose by a move
service = [{ builtin = "proxy", settings = { target = "tcp://127.0.0.1:6667", response-timeout = "10s" } }]
`

const ngircdConfig = `[Global]
Name = chat.example
Listen = 127.0.0.1
MotdPhrase = hello
ServerUID = 1000
ServerGID = 1000
[Limits]
MaxConnectionsIP = 0
MaxPenaltyTime = 0
[Options]
DNS = no
Ident = no
PAM = no
`

// djangoSettings is appended to those of a new project. The hasher saves processor time.
const djangoSettings = `
ALLOWED_HOSTS = [".i2p"]
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "USER": "forum", "HOST": %q, "CONN_MAX_AGE": None}}
PASSWORD_HASHERS = ["django.contrib.auth.hashers.MD5PasswordHasher"]
`

// unprivileged prefixes a command that refuses to run as root, or would change its user.
func unprivileged(args ...string) []string {
	return append([]string{"unshare", "--user", "--map-user=1000", "--map-group=1000"}, args...)
}

// A server is an application's process with its workers.
type server struct {
	*i2pd.Process
	t    *testing.T
	ns   i2pd.Namespace
	args []string
	log  string
}

func newServer(t *testing.T, ns i2pd.Namespace, name string, args ...string) *server {
	s := &server{t: t, ns: ns, args: args, log: filepath.Join(t.TempDir(), "log")}
	s.Process = i2pd.NewProcess(name, s.log)
	t.Cleanup(func() {
		s.kill()
		if t.Failed() {
			t.Logf("last output of %v:\n%s", s, strings.Join(s.LastWords(15), "\n"))
		}
	})
	return s
}

// start starts the server, and waits until it has logged the text.
func (s *server) start(ready string) {
	s.t.Helper()
	before, cmd := s.count(ready), s.ns.Command(s.args...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	testkit.Check(s.t, s.Launch(cmd))
	testkit.Within(s.t, 2*time.Minute, fmt.Sprint(s, " is ready"), func() bool {
		testkit.Check(s.t, s.Crash())
		return s.count(ready) > before
	})
}

func (s *server) signal(signal syscall.Signal) {
	if pid := s.Pid(); pid > 0 {
		_ = syscall.Kill(-pid, signal) // it may have exited
	}
}

func (s *server) kill() {
	s.signal(syscall.SIGKILL)
	s.Kill()
}

// count returns how often the server has logged the text.
func (s *server) count(text string) int {
	log, _ := os.ReadFile(s.log) // there is none before the first start
	return strings.Count(string(log), text)
}

func run(t testing.TB, ns i2pd.Namespace, args ...string) string {
	t.Helper()
	out, err := ns.Command(args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%q: %v\n%s", args, err, out)
	}
	return string(out)
}

// startPostgres starts PostgreSQL with one user, and returns the directory of its socket.
func startPostgres(t *testing.T, user string) (data string) {
	initdb, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb")
	if len(initdb) == 0 {
		t.Fatal("no PostgreSQL: install it (apt-get install postgresql; its service need not run)")
	}
	data = filepath.Join(t.TempDir(), "db")
	run(t, 0, unprivileged(initdb[0], "--pgdata", data, "--username", user, "--auth", "trust", "--locale", "C", "--encoding", "UTF8", "--no-sync")...)
	postgres := filepath.Join(filepath.Dir(initdb[0]), "postgres")
	args := unprivileged(postgres, "-D", data, "-k", data, "-h", "", "-F", "-c", "dynamic_shared_memory_type=mmap")
	newServer(t, 0, "PostgreSQL", args...).start("ready to accept connections")
	return data
}

// newForum starts PostgreSQL, and returns the directory of a new Django project that uses it. The
// application is Django's administration site, with one account.
func newForum(t *testing.T) (project string) {
	data, project := startPostgres(t, "forum"), t.TempDir()
	run(t, 0, "/usr/bin/python3", "-m", "django", "startproject", "forum", project)
	settings := filepath.Join(project, "forum", "settings.py")
	testkit.WriteFile(t, settings, string(testkit.Must(os.ReadFile(settings)))+fmt.Sprintf(djangoSettings, data), 0o644)
	manage := filepath.Join(project, "manage.py")
	run(t, 0, "/usr/bin/python3", manage, "migrate")
	run(t, 0, "env", "DJANGO_SUPERUSER_PASSWORD="+forumPassword, "/usr/bin/python3", manage, "createsuperuser", "--no-input", "--username", forumAccount, "--email", "a@example.org")
	return project
}

// An applicationMachine is a machine with both applications.
type applicationMachine struct {
	*machine
	name     string
	web, irc *server
}

func (m *applicationMachine) startWeb() {
	m.web.start("Booting worker")
	run(m.t, m.ns, "curl", "--silent", "--fail", "--max-time", "120", "--noproxy", "*", "--header", "Host: ready.i2p", "http://127.0.0.1:8000/admin/login/")
}

func (m *applicationMachine) startAll(flags ...string) {
	m.ns.Shell(m.t, "nft flush table ip power") // powerOff has silenced the loopback too
	m.irc.start("Now listening")
	m.startWeb()
	m.powerOn(flags...)
}

func (m *applicationMachine) isChosen() bool { return m.ask("/chosen?site=chat") == "chosen\n" }

// startApplicationMachines starts three machines with ngircd and Django, as a cluster behind edges.
// The visitors' router is number 9.
func startApplicationMachines(t *testing.T) (w *testNetwork, machines []*applicationMachine) {
	ngircd, gunicorn := i2pd.RequireTool(t, "ngircd"), i2pd.RequireTool(t, "gunicorn")
	project := newForum(t)
	cfg := i2pd.Config{Version: i2pd.Newest, Routers: 10, Floodfills: 5, Killable: []int{9}}
	w = &testNetwork{t: t, program: programs.Build(t, "cmd/onelease"), net: i2pd.Start(t, cfg)}
	sites, ircConfig := testkit.TempFile(t, "up.toml", applicationSites, 0o644), testkit.TempFile(t, "ngircd.conf", ngircdConfig, 0o644)
	i2pd.Namespace(0).Shell(t, "nft add table ip users; nft add chain ip users edges '{ type filter hook output priority 0; }'")
	for i, name := range []string{"east", "west", "north"} {
		m := &applicationMachine{machine: w.newMachine(11 + i), name: name} // other tests have the lower numbers
		m.args = []string{w.program, "up", "--config", sites, "--dir", m.dir, "--router", "a=" + m.edge.Dir(), "--name", name, "--cluster", m.address}
		m.irc = newServer(t, m.ns, "ngircd of "+name, unprivileged(ngircd, "--nodaemon", "--config", ircConfig)...)
		m.web = newServer(t, m.ns, "Django of "+name, gunicorn, "--chdir", project, "--bind", "127.0.0.1:8000", "--threads", "4", "--timeout", "0", "--access-logfile", "-", "forum.wsgi")
		// As in TestMachinesLosePower, visitors must not build their own tunnels through the edges.
		i2pd.Namespace(0).Shell(t, "nft add rule ip users edges ip saddr %v ip daddr %v reject", w.net.Router(9).Addr().Addr(), m.edge.Addr().Addr())
		machines = append(machines, m)
	}
	east := machines[0]
	east.startAll()
	east.awaitStatus("up is ready")
	token := testkit.Must(east.ns.Command(w.program, "cluster", "invite", "--dir", east.dir, "--role", "node", "--uses", "2").Output())
	tokenFile := testkit.TempFile(t, "token", string(token), 0o600)
	for _, m := range machines[1:] {
		m.startAll("--join", tokenFile)
	}
	awaitWhole(machines)
	return w, machines
}

func awaitWhole(machines []*applicationMachine) {
	for _, m := range machines {
		m.awaitStatus("up is ready", "1 more failure")
		m.awaitAllUp()
	}
}

// awaitAllUp waits until the machine reports no problem with any machine.
func (m *applicationMachine) awaitAllUp() {
	m.t.Helper()
	const want = "[+] machines: 3 of 3 up"
	var checks string
	defer func() {
		if !strings.Contains(checks, want) {
			// The checks are empty while the machine is not ready.
			status, _ := m.ns.Command(m.program, "status", "--dir", m.dir).CombinedOutput()
			m.t.Logf("last checks and status of %s: %q\n%s", m.name, failedChecks(checks), status)
		}
	}()
	testkit.Within(m.t, 3*time.Minute, m.name+" reports that all machines are up", func() bool {
		time.Sleep(500 * time.Millisecond)
		checks = m.ask("/readyz")
		return strings.Contains(checks, want)
	})
}

func failedChecks(checks string) []string {
	passed := func(line string) bool { return strings.HasPrefix(line, "[+]") }
	return slices.DeleteFunc(slices.Collect(strings.Lines(checks)), passed)
}

// TestRealApplications runs an IRC server with one live copy, and a web application whose sessions
// are in one database. It cuts the power of the chosen machine, hangs each application, and restarts
// the applications of each machine under a drain.
func TestRealApplications(t *testing.T) {
	i2pd.Require(t)
	t.Parallel()
	w, machines := startApplicationMachines(t)
	east, west := machines[0], machines[1]
	destination := func(site string) i2p.Destination {
		return testkit.Must(i2p.ReadKeyFile(filepath.Join(east.dir, "sites", site, onelease.KeysFile))).Destination
	}
	ctx, cancel := context.WithCancel(t.Context())
	users := startUsers(ctx, t, w.net.Router(9), destination("forum"), destination("chat"))
	defer users.running.Wait()
	defer cancel()
	users.awaitRoom("the start", time.Now(), 2*time.Minute)
	users.awaitPages("the start", time.Now(), 2*time.Minute)
	if !east.isChosen() || west.isChosen() {
		t.Fatal("the first machine of one-at-a-time is not the only chosen one")
	}

	east.powerOff()
	east.irc.kill()
	east.web.kill()
	lost := time.Now()
	users.awaitRoom("the loss of the chosen machine", lost, 30*time.Second)
	users.awaitPages("the loss of the chosen machine", lost, time.Minute)

	hung, other := machines[2], west
	before := hung.web.count(forumRequest)
	users.awaitPages("a further round", time.Now(), time.Minute)
	if hung.web.count(forumRequest) == before { // it has no visitors
		hung, other = other, hung
	}
	hung.web.signal(syscall.SIGSTOP)
	stopped := time.Now()
	took := testkit.Within(t, time.Minute, "the cluster reports the hung application", func() bool {
		time.Sleep(500 * time.Millisecond)
		return strings.Contains(other.ask("/readyz"), "no response within")
	})
	t.Logf("the cluster reported the hung application after %v", took.Round(time.Second/10))
	users.awaitPages("Django hung", stopped, 45*time.Second)
	hung.web.signal(syscall.SIGCONT)

	east.startAll()
	awaitWhole(machines)
	if east.isChosen() {
		t.Error("the choice moved back to the machine that returned")
	}

	chosen := machines[slices.IndexFunc(machines, (*applicationMachine).isChosen)]
	chosen.irc.signal(syscall.SIGSTOP)
	users.awaitRoom("the IRC server hung", time.Now(), time.Minute)
	chosen.irc.signal(syscall.SIGCONT)
	awaitWhole(machines)

	users.awaitPages("the repairs", time.Now(), time.Minute)
	users.takeFailures()
	for _, m := range machines {
		drained := time.Now()
		m.onelease("drain", m.name, "--wait")
		t.Logf("the drain of %s took %v", m.name, time.Since(drained).Round(time.Second/10))
		m.web.kill()
		m.irc.kill()
		users.awaitRoom("the drain of "+m.name, time.Now(), 30*time.Second)
		users.awaitPages("the drain of "+m.name, time.Now(), time.Minute)
		m.irc.start("Now listening")
		m.startWeb()
		m.awaitStatus("up is ready")
		m.onelease("undrain", m.name)
		awaitWhole(machines)
	}
	if failures, pages := users.takeFailures(); len(failures) > 0 {
		t.Errorf("%d of %d requests failed during the drains: %v", len(failures), pages, failures)
	} else {
		t.Logf("none of %d requests failed during the drains", pages)
	}
}
