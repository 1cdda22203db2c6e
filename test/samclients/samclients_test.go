package samclients

import (
	"bytes"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/onelease/onelease/test/switches"
)

// TestClients runs all third-party clients concurrently against one bridge.
func TestClients(t *testing.T) {
	if !switches.On(switches.Clients) {
		t.Skip("takes a minute and needs ports 7656 and 7655; run make test-samclients")
	}
	b := startBridge(t)
	host, port, err := net.SplitHostPort(b.SAM[0])
	if err != nil {
		t.Fatal(err)
	}
	_, udp, err := net.SplitHostPort(b.UDP)
	if err != nil {
		t.Fatal(err)
	}
	for name, test := range map[string]func(t *testing.T){
		"sam3":       runSAM3,
		"node":       func(t *testing.T) { runNode(t, host, port, udp) },
		"txi2p":      func(t *testing.T) { runPython(t, "txi2p", "txi2p-tahoe", "python/txi2p_lines.py", host, port) },
		"libtorrent": func(t *testing.T) { runLibtorrent(t, host, port) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t)
		})
	}
}

// runSAM3 runs the tests of the library's last release, from a temporary module because this module
// requires an earlier one. Vet is disabled because it rejects the names of the library's examples.
func runSAM3(t *testing.T) {
	dir := t.TempDir()
	const module = "module client\n\ngo 1.26.0\n\nrequire github.com/eyedeekay/sam3 v0.33.8\n"
	if err := os.WriteFile(filepath.Join(dir, "go.mod"), []byte(module), 0o600); err != nil {
		t.Fatal(err)
	}
	out := runClient(t, dir, "go", "test", "-mod=mod", "-count=1", "-vet=off", "-v", "-timeout", (timeout - time.Minute).String(), "github.com/eyedeekay/sam3/...")
	for _, test := range []string{"Test_PrimaryDatagramServerClient", "Test_StreamingServerClient", "ExampleDatagramSession", "ExampleStreamListener"} {
		if !bytes.Contains(out, []byte("--- PASS: "+test+" ")) {
			t.Errorf("sam3's %s did not pass", test)
		}
	}
}

// runNode installs the library into a temporary directory and runs the program that uses it.
func runNode(t *testing.T, args ...string) {
	requireTool(t, "install Node and npm", "npm", "--version")
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS("node")); err != nil {
		t.Fatal(err)
	}
	install := []string{"ci", "--prefix", dir, "--ignore-scripts", "--no-audit", "--no-fund", "--prefer-offline"}
	requireTool(t, "npm could not install the library; is there a network?", "npm", install...)
	runClient(t, dir, "node", append([]string{"clients.mjs"}, args...)...)
}

// runPython runs a program that needs a Debian package. It uses the system's Python, because
// another one earlier in PATH would not see the package's modules.
func runPython(t *testing.T, module, debian, program string, args ...string) {
	const python = "/usr/bin/python3"
	requireTool(t, "install python3-"+debian, python, "-c", "import "+module)
	runClient(t, "", python, append([]string{program}, args...)...)
}

// runLibtorrent requires libtorrent 2.0.9 or later. Earlier versions, including Debian 12's, start
// two concurrent reads for each reply and fail with "parse failed" on any bridge (arvidn/libtorrent
// issue 7247).
func runLibtorrent(t *testing.T, args ...string) {
	const works = "import libtorrent, sys; sys.exit(tuple(map(int, libtorrent.__version__.split('.'))) < (2, 0, 9))"
	if err := exec.Command("/usr/bin/python3", "-c", "import libtorrent").Run(); err == nil {
		if err := exec.Command("/usr/bin/python3", "-c", works).Run(); err != nil {
			t.Skip("libtorrent is older than 2.0.9 and cannot use any SAM bridge")
		}
	}
	runPython(t, "libtorrent", "libtorrent", "python/libtorrent_swarm.py", args...)
}
