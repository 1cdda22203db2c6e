package visitors

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// A machine holds the properties that differ between two hosts that serve the same content.
type machine struct {
	name, ip, domain string
	zone, locale     string
	mimeType         string // the type of all files in /etc/mime.types
	home             string
	port             int           // the web server's port
	fileTime         time.Time     // the modification time of the site's files
	clockOffset      time.Duration // offset of the mock target's clock
}

// alice and bob are the machines that are compared. The host names and addresses that the visitor
// guesses are correct for alice, and wrong for bob.
var (
	alice = machine{"alice", "192.0.2.11", "alice.example", "Asia/Tokyo", "ja_JP.UTF-8", "text/x-alice", "home/alice/www", 8080, time.Unix(15e8, 0), 0}
	bob   = machine{"bob", "198.51.100.22", "bob.example", "America/Lima", "es_PE.UTF-8", "image/x-bob", "srv/bob", 3000, time.Unix(17e8, 0), -1234567 * time.Second}
)

func (m machine) fullName() string { return m.name + ".isp.example" }

// Environment variables for the child process that simulates a machine.
const (
	machineEnv = "ONELEASE_CHILD_MACHINE"
	dirEnv     = "ONELEASE_CHILD_DIR"
)

// compareMachines calls visit on alice and on bob, and checks that the results are equal. visit
// returns a map from requests to responses. It runs in the machine's home directory, in a child
// process with its own network, host name, mounts and process IDs. Namespaces share the wall clock,
// so bob starts at least a second after alice has finished, which makes every timestamp differ.
func compareMachines(t *testing.T, visit func(m machine) map[string]string) {
	if !switches.On(switches.Netns) {
		t.Skip("needs root and ONELEASE_TEST=netns")
	}
	for _, m := range []machine{alice, bob} {
		if os.Getenv(machineEnv) == m.name {
			dir := os.Getenv(dirEnv)
			m.setUpNamespaces(t, dir)
			testkit.WriteFile(t, filepath.Join(dir, m.name), testkit.Must(json.Marshal(visit(m))), 0o600)
			return
		}
	}
	t.Parallel()
	a := alice.run(t)
	time.Sleep(time.Second)
	b := bob.run(t)
	for _, request := range slices.Sorted(maps.Keys(a)) {
		if a[request] != b[request] {
			t.Errorf("responses differ for %s\nalice: %.600s\n  bob: %.600s", request, a[request], b[request])
		}
	}
	if len(a) == 0 || len(a) != len(b) {
		t.Errorf("alice gave %d responses and bob %d, want the same number, and not 0", len(a), len(b))
	}
	t.Logf("compared %d responses", len(a))
}

// run runs the current test again in a child process that simulates m, and returns the responses.
func (m machine) run(t *testing.T) (responses map[string]string) {
	dir := t.TempDir()
	child := exec.CommandContext(t.Context(), testkit.Must(os.Executable()), "-test.run=^"+t.Name()+"$", "-test.timeout=5m")
	child.Env = append(os.Environ(), machineEnv+"="+m.name, dirEnv+"="+dir, "TZ="+m.zone, "LANG="+m.locale, "LC_ALL="+m.locale)
	child.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:   syscall.CLONE_NEWNET | syscall.CLONE_NEWUTS | syscall.CLONE_NEWPID,
		Unshareflags: syscall.CLONE_NEWNS,
	}
	if out, err := child.CombinedOutput(); err != nil {
		t.Fatalf("machine %s: %v\n%s", m.name, err, out)
	}
	testkit.Check(t, json.Unmarshal(testkit.Must(os.ReadFile(filepath.Join(dir, m.name))), &responses))
	return responses
}

// setUpNamespaces configures the process's namespaces with m's host name, address and home
// directory.
func (m machine) setUpNamespaces(t *testing.T, dir string) {
	testkit.Check(t, syscall.Sethostname([]byte(m.name)))
	runCommand(t, "ip", "link", "set", "lo", "up")
	runCommand(t, "ip", "address", "add", m.ip+"/32", "dev", "lo")
	home := filepath.Join(dir, m.home)
	testkit.Check(t, os.MkdirAll(home, 0o755))
	t.Chdir(home)
	t.Setenv("HOME", home)
	replaceFile(t, "/etc/hosts", fmt.Sprintf("127.0.0.1 localhost\n%s %s %s\n", m.ip, m.fullName(), m.name))
}

// replaceFile mounts a file with the given content over a system file, in this mount namespace
// only.
func replaceFile(t *testing.T, path, content string) {
	testkit.Check(t, syscall.Mount(testkit.TempFile(t, "file", content, 0o644), path, "", syscall.MS_BIND, ""))
}

func runCommand(t *testing.T, name string, args ...string) {
	t.Helper()
	if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s %q: %v\n%s", name, args, err, out)
	}
}
