package main

import (
	"encoding/json"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/samprocess"
	"github.com/onelease/onelease/operator/doctor"
	"github.com/onelease/onelease/test/embedded"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// TestDoctor checks a correct setup over TCP, and then one with mistakes.
func TestDoctor(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	network := embedded.Start(embedded.Config{})
	defer network.Close()
	serve := func(name string) string {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { ln.Close() })
		go network.Router(name).ServeI2CP(ln)
		return ln.Addr().String()
	}
	member := "--router=a=" + serve("member-1") + ",member,inverted"
	keys := filepath.Join(t.TempDir(), "site.dat")
	generated, err := i2p.GenerateKeys()
	if err == nil {
		err = i2p.WriteKeyFile(keys, generated, i2p.KeyBinary)
	}
	if err != nil {
		t.Fatal(err)
	}
	good := try(t, "", "doctor", "--quick", "--json", "--keys", keys, member,
		"--router=b="+serve("member-2")+",member,inverted", "--router=c="+serve("publisher")+",publisher,inverted")
	var report doctor.Report
	if err := json.Unmarshal([]byte(good.stdout), &report); err != nil || good.code != 0 || report.Failed > 0 || len(report.Results) < 15 {
		t.Errorf("doctor: exit code %d, JSON error %v, stderr %q; want at least 15 results and no failure in %s", good.code, err, good.stderr, good.stdout)
	}
	checkMistakes(t, network, keys, member)
}

func checkMistakes(t *testing.T, network *embedded.Network, keys, member string) {
	t.Helper()
	if err := os.Chmod(keys, 0o644); err != nil {
		t.Fatal(err)
	}
	bad := try(t, "", "doctor", "--quick", "--keys", keys, member,
		"--router=b="+testkit.ReserveAddr(t)+",member", "--router=c="+samPort(t, network)+",member")
	for _, want := range []string{
		"fail  files " + keys + ": mode is 0644\n      -> chmod 600",
		"fail  roles: no router is a publisher\n      -> Give one the role publisher",
		"ok    router a: I2CP at ",
		"connection refused\n      -> Start the router, enable I2CP",
		"fail  router c: ", "-> Give the router's I2CP port, not its SAM port",
		"?     session b: not checked: the router does not answer",
	} {
		if !strings.Contains(bad.stdout, want) {
			t.Errorf("doctor output does not contain %q:\n%s", want, bad.stdout)
		}
	}
	if bad.code != exitFailed || !strings.Contains(bad.stderr, "checks failed") {
		t.Errorf("doctor: exit code %d, stderr %q; want failed checks", bad.code, bad.stderr)
	}
}

// samPort starts a SAM bridge and returns its address.
func samPort(t *testing.T, network *embedded.Network) string {
	t.Helper()
	bridge, err := samprocess.New(samprocess.Config{Embedded: network.Routers(), Listen: []string{"127.0.0.1:0"}, UDP: samprocess.NoUDP})
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- bridge.Run(t.Context()) }()
	t.Cleanup(func() { <-ended })
	return bridge.Addrs()[0]
}

// TestDoctorConfig checks that doctor examines the settings in a role's file, and that an invalid
// file is a usage error.
func TestDoctorConfig(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for name, text := range map[string]string{
		"frontend-1.toml": "dir = \"r1\"\nrouter = \"" + testkit.ReserveAddr(t) + "\"\nrouter-user = \"u\"\nrouter-password-file = \"users\"\n",
		"backend.toml":    "keys = \"users\"\n",
		"balancer.toml":   "dir = \"b1\"\npassphrase-file = \"users\"\n",
		"sam.toml":        "listen = [\"0.0.0.0:7656\"]\nallow-plain = true\nusers = \"users\"\n[[router]]\nname = \"a\"\naddress = \"" + testkit.ReserveAddr(t) + "\"\n",
		"wrong.toml":      "lisen = []\n",
		"users":           "",
	} {
		testkit.WriteFile(t, filepath.Join(dir, name), text, 0o644)
		if err := os.Chmod(filepath.Join(dir, name), 0o640); err != nil { // regardless of the umask
			t.Fatal(err)
		}
	}
	modeFailure := "fail  files " + filepath.Join(dir, "users") + ": mode is 0640"
	for name, want := range map[string][]string{
		"sam.toml":        {"warn  ports 0.0.0.0:7656", modeFailure, "fail  router a"},
		"frontend-1.toml": {"fail  router r1", "fail  node " + filepath.Join(dir, "r1"), modeFailure},
		"backend.toml":    {"fail  keys " + filepath.Join(dir, "users"), modeFailure},
		"balancer.toml":   {"fail  node " + filepath.Join(dir, "b1"), modeFailure},
	} {
		r := runInProcess(t.Context(), "", "doctor", "--quick", "--config", filepath.Join(dir, name))
		for _, words := range want {
			if r.code != exitFailed || !strings.Contains(r.stdout, words) {
				t.Errorf("%s: exit code %d, want a failure containing %q:\n%s", name, r.code, words, r.stdout)
			}
		}
	}
	if r := try(t, "", "doctor", "--config", filepath.Join(dir, "wrong.toml")); r.code != exitUsage || !strings.Contains(r.stderr, `did you mean "listen"?`) {
		t.Errorf("doctor: exit code %d, stderr %q; want a usage error that suggests listen", r.code, r.stderr)
	}
	testkit.WriteFile(t, filepath.Join(dir, "sites.toml"), "[[site]]\n", 0o644)
	fails(t, exitUsage, []string{"read as a file for onelease sam", "up-sites.toml"}, "", "doctor", "--config", filepath.Join(dir, "sites.toml"))
}

// TestDoctorControl checks that doctor queries the control socket named in the site's file.
func TestDoctorControl(t *testing.T) {
	t.Parallel()
	dir := testkit.SocketDir(t)
	control, err := backendprocess.OpenControl(filepath.Join(dir, "c"))
	if err != nil {
		t.Fatal(err)
	}
	defer control.Serve(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, `{"balancer": {"frontends": [{"name": "a", "attached": true}]}, "frontends": [{"name": "a", "router_error": "connection refused"}]}`)
	}), slog.New(slog.DiscardHandler))()
	testkit.WriteFile(t, filepath.Join(dir, "up.toml"), "dir = \".\"\ncontrol = \"c\"\n[[router]]\nname = \"a\"\naddress = \""+testkit.ReserveAddr(t)+"\"\n", 0o644)
	r := runInProcess(t.Context(), "", "doctor", "--quick", "--running", "--config", filepath.Join(dir, "up.toml"))
	if want := "warn  cluster a: connection refused"; !strings.Contains(r.stdout, want) {
		t.Errorf("doctor output does not contain %q:\n%s%s", want, r.stdout, r.stderr)
	}
}

// wantDoctor checks that doctor, given the directory of each node, finds the running cluster
// healthy, including its leases in the netDB.
func (d *deployment) wantDoctor(nodes ...string) {
	d.t.Helper()
	hash, err := i2p.ParseBase32(d.b32)
	if err != nil {
		d.t.Fatal(err)
	}
	for _, node := range nodes {
		wantDoctor(d.t, d.network, hash, []string{"node", "certificate"}, "--dir", d.nodeDir(node), "--router", "member-1="+d.i2cp+",member")
	}
}

// wantDoctor checks that doctor, given the site's directory, finds the running site healthy,
// including its leases in the netDB.
func (w *upWorld) wantDoctor(b32 string) {
	w.t.Helper()
	hash, err := i2p.ParseBase32(b32)
	if err != nil {
		w.t.Fatal(err)
	}
	wantDoctor(w.t, w.network, hash, []string{"keys", "roles"}, append([]string{"--dir", w.dir}, w.routers...)...)
}

// wantDoctor checks that doctor reports no failure for a running setup, and that the common checks
// and the given ones pass.
func wantDoctor(t *testing.T, network *embedded.Network, hash i2p.Hash, checks []string, args ...string) {
	t.Helper()
	raw, _ := network.Lookup(hash)
	args = append([]string{"doctor", "--json", "--running", "--quick", "--console", console(t, 200, consolePage(t, raw))}, args...)
	var report doctor.Report
	r := runInProcess(t.Context(), "", args...)
	if err := json.Unmarshal([]byte(r.stdout), &report); err != nil {
		t.Fatal(err, r.stderr)
	}
	seen := map[string]doctor.State{}
	for _, result := range report.Results {
		if result.State == doctor.Fail {
			t.Errorf("check failed: %+v", result)
		}
		seen[result.Check] = result.State
	}
	for _, check := range append(checks, "cluster", "leases", "netdb", "router") {
		if seen[check] != doctor.OK {
			t.Errorf("check %s = %q, want ok; report: %s", check, seen[check], r.stdout)
		}
	}
}

// TestDoctorMissesBalancer checks that doctor reports a dead balancer.
func TestDoctorMissesBalancer(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	s := newSite(t)
	s.addrs["b2"] = testkit.ReserveAddr(t)
	token := s.cluster("invite", "--role", "balancer", "--name", "b2", "--non-voter")
	if r := try(t, token, "cluster", "join", "--dir", s.nodeDir("b2"), "--address", s.addrs["b2"]); r.code != 0 {
		t.Fatal(r.stderr)
	}
	s.start("b2")
	s.await("b2 is a follower", func(m membersView) bool { return m.member("b2").State == "follows" })
	s.kill("b2")
	s.await("b2 is reported as silent", func(m membersView) bool { return strings.HasPrefix(m.member("b2").State, "silent for ") })
	if r := try(t, "", "doctor", "--quick", "--running", "--dir", s.nodeDir("b1")); !strings.Contains(r.stdout, "no response from b2") {
		t.Errorf("the dead balancer is not reported:\n%s", r.stdout)
	}
}
