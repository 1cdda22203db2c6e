//go:build linux

package clients

import (
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/testkit"
)

const (
	httpProxy   = "127.0.0.1:4444"
	proxyTunnel = "[proxy]\ntype = httpproxy\nport = 4444\nkeys = transient-proxy\ninbound.length = 1\noutbound.length = 1\n"
	// serverTunnel takes the target's port.
	serverTunnel = "[site]\ntype = http\nhost = 127.0.0.1\nport = %d\ninport = 80\ni2cp.leaseSetEncType = 4\nkeys = site.dat\n"

	// A download of downloadSize bytes needs three connections that are cut after cutAfter.
	downloadSize = 2_000_000
	cutAfter     = 800_000
)

// TestRealClients runs each client through i2pd's HTTP proxy, against a server tunnel and against Onelease
// behind the same i2pd.
func TestRealClients(t *testing.T) {
	i2pd.Require(t)
	t.Parallel()
	for _, tool := range []string{"/usr/sbin/apache2", "apt-get", "cadaver", "chromium", "curl", "git"} {
		i2pd.RequireTool(t, tool)
	}
	onelease := programs.Build(t, "cmd/onelease")
	control, ours := newSite(t, 8080), newSite(t, 8081)
	network := i2pd.Start(t, i2pd.Config{Version: i2pd.Newest})
	startRouter(t, network, map[string]string{"tunnels.conf": proxyTunnel})
	edge := startRouter(t, network, map[string]string{"tunnels.conf": fmt.Sprintf(serverTunnel, control.port), "site.dat": control.keys})
	start(t, onelease, "up", "--dir", filepath.Join(t.TempDir(), "site"), "--keys", testkit.TempFile(t, "site.dat", ours.keys, 0o600),
		"--router", "a="+edge.Dir(), "--builtin", "proxy", "--set", fmt.Sprintf(`proxy.target="http://127.0.0.1:%d"`, ours.port), "--set", "proxy.file-dates=true")

	for name, s := range map[string]*site{"server tunnel": control, "Onelease": ours} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			subscriber := startRouter(t, network, nil, "--persist.addressbook=true",
				"--addressbook.defaulturl="+s.url("hosts.txt"), "--addressbook.subscriptions="+s.url("hosts.txt"))
			await(t, "the site responds", func() bool {
				return exec.Command("curl", "--fail", "--head", "--max-time", "20", "--noproxy", "", "--proxy", httpProxy, s.url("hosts.txt")).Run() == nil
			})

			t.Run("apt", s.testApt)
			t.Run("git", s.testGit)
			t.Run("WebDAV", s.testWebDAV)
			t.Run("Chromium saves", s.testBrowserSaves)
			t.Run("Chromium resumes", s.testBrowserResumes)
			t.Run("address book", func(t *testing.T) { s.testAddressBook(t, subscriber) })
		})
	}
}

// startRouter adds an i2pd to the network, with files in its directory. It is hidden, so that its restart
// breaks nobody else's tunnels.
func startRouter(t *testing.T, network *i2pd.Network, files map[string]string, args ...string) *i2pd.Router {
	r := i2pd.NewRouter(t, i2pd.RouterConfig{Version: i2pd.Newest, Dir: t.TempDir(), Addr: i2pd.NewAddr(t), Args: args})
	testkit.Must(r.MakeIdentity(t.Context()))
	testkit.Check(t, r.Hide())
	testkit.Check(t, r.Learn(testkit.Must(network.RouterInfos())))
	for name, content := range files {
		testkit.WriteFile(t, filepath.Join(r.Dir(), name), content, 0o600)
	}
	testkit.Check(t, r.Start())
	return r
}

// cuttingProxy returns the address of an HTTP proxy that cuts each long response.
func cuttingProxy(t *testing.T) string {
	return relay(t, httpProxy, copyAll, func(to io.Writer, from io.Reader) { io.CopyN(to, from, cutAfter) })
}

// testApt checks that an unchanged index is not downloaded again, and that a package resumes.
func (s *site) testApt(t *testing.T) {
	deb := randomText(downloadSize)
	index := fmt.Sprintf("Package: a\nVersion: 1\nArchitecture: all\nFilename: a.deb\nSize: %d\nSHA256: %x\n", len(deb), sha256.Sum256([]byte(deb)))
	s.publish(t, "apt/a.deb", deb)
	s.publish(t, "apt/Packages", index)
	s.publish(t, "apt/Release", fmt.Sprintf("Date: Thu, 01 Jan 2026 00:00:00 UTC\nSHA256:\n %x %d Packages\n", sha256.Sum256([]byte(index)), len(index)))

	dir := t.TempDir()
	testkit.WriteFile(t, filepath.Join(dir, "etc/apt/sources.list"), "deb [trusted=yes] "+s.url("apt")+" ./\n", 0o600)
	const conf = `Dir %q; APT::Sandbox::User root; Acquire { Retries 5; http { Proxy "http://%s"; Pipeline-Depth 0; }; };`
	testkit.WriteFile(t, filepath.Join(dir, "conf"), fmt.Sprintf(conf, dir, cuttingProxy(t)), 0o600)
	run(t, dir, `export APT_CONFIG=$PWD/conf
		mkdir -p var/lib/apt/lists/partial var/cache/apt/archives/partial
		apt-get update; apt-get update; apt-get download a`)

	s.awaitLog(t, "GET /apt/Release 304")
	if got := read(dir, "a_1_all.deb"); got != deb {
		t.Errorf("the package has %d bytes, want the %d that were published", len(got), len(deb))
	}
}

// testGit pushes a commit, which is large enough to be sent in chunks, and clones it.
func (s *site) testGit(t *testing.T) {
	run(t, s.path(""), "git init --bare -b main repo; git -C repo config http.receivepack true; chown -R www-data: repo")
	dir := t.TempDir()
	testkit.WriteFile(t, filepath.Join(dir, "pushed/file"), randomText(300_000), 0o600)
	run(t, dir, `export http_proxy=http://%s
		cd pushed; git init -b main; git add file
		git -c user.name=test -c user.email=test@example.org commit -m test
		git -c http.postBuffer=100000 push %[2]s main
		git clone %[2]s ../cloned; cmp file ../cloned/file`, httpProxy, s.url("git/repo"))
}

// testWebDAV replaces a file under a lock, moves it and reads it back.
func (s *site) testWebDAV(t *testing.T) {
	s.publish(t, "dav/notes.txt", "old")
	dir, text := t.TempDir(), randomText(300_000)
	testkit.WriteFile(t, filepath.Join(dir, "notes.txt"), text, 0o600)
	commands := []string{"lock notes.txt", "put notes.txt", "unlock notes.txt", "mkcol new", "move notes.txt new/moved.txt", "get new/moved.txt copy.txt"}

	output := run(t, dir, "echo '%s' | cadaver --proxy %s %s", strings.Join(commands, "\n"), httpProxy, s.url("dav/"))
	if strings.Count(output, "succeeded") != len(commands) || read(dir, "copy.txt") != text {
		t.Errorf("cadaver printed:\n%s\nwant all commands to succeed, and the file unchanged", output)
	}
}

// browse opens a URL in Chromium, and returns the directory of its downloads.
func browse(t *testing.T, proxy, url string) (downloads string) {
	// Chromium's children still write to the profile after it has exited, so i2pd.Main removes it.
	profile, downloads := testkit.Must(os.MkdirTemp("", "chromium")), t.TempDir()
	testkit.WriteFile(t, filepath.Join(profile, "Default/Preferences"), fmt.Sprintf(`{"download": {"default_directory": %q}}`, downloads), 0o600)
	start(t, "chromium", "--headless", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--disable-quic", "--no-first-run",
		"--disable-background-networking", "--disable-component-update", "--disable-sync", "--remote-debugging-port=0", // the port keeps it running
		"--user-data-dir="+profile, "--proxy-server="+proxy, url)
	return downloads
}

// testBrowserSaves reads a compressible file, revalidates it, and saves it on the condition that it is unchanged.
func (s *site) testBrowserSaves(t *testing.T) {
	s.publish(t, "dav/doc.json", randomText(7000))
	s.publish(t, "editor.html", `<!doctype html><script type=module>
		await (await fetch("dav/doc.json")).text();
		const again = await fetch("dav/doc.json", {cache: "no-cache"});
		await fetch("dav/doc.json", {method: "PUT", headers: {"If-Match": again.headers.get("ETag")}, body: await again.text()});
		</script>`)
	browse(t, httpProxy, s.url("editor.html"))
	s.awaitLog(t, "GET /dav/doc.json 304")
	s.awaitLog(t, "PUT /dav/doc.json 204")
}

func (s *site) testBrowserResumes(t *testing.T) {
	table := randomText(downloadSize)
	s.publish(t, "table.csv", table)
	downloads := browse(t, cuttingProxy(t), s.url("table.csv"))
	await(t, "the download is complete", func() bool { return read(downloads, "table.csv") == table })
}

// testAddressBook checks that i2pd reads a subscription, and does not download it again. It makes its
// first request three minutes after each start.
func (s *site) testAddressBook(t *testing.T, subscriber *i2pd.Router) {
	t.Cleanup(func() {
		if t.Failed() {
			lines, _ := subscriber.Mentions("Addressbook")
			t.Logf("errors of the subscriber:\n%s", strings.Join(lines, "\n"))
		}
	})
	book := filepath.Join(subscriber.Dir(), "addressbook")
	await(t, "i2pd stores the name and the ETag", func() bool {
		validators := read(book, "etags", strings.TrimSuffix(s.address, ".b32.i2p")+".txt")
		return strings.HasPrefix(validators, `"`) && strings.Contains(read(book, "addresses.csv"), "example.i2p")
	})

	subscriber.Terminate(10 * time.Second)
	testkit.Check(t, subscriber.Start())
	s.awaitLog(t, "GET /hosts.txt 304")
}
