package stock

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/backend/plugin"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/testkit"
)

// proxyPort is the port of the HTTP proxy on the visitor's router.
const proxyPort = "24444"

// fileSize is the size of the downloaded file, in bytes.
const fileSize = 5_000_000

// TestProxyPlugin tests the most common kind of site: a web server that is unaware of I2P, here
// nginx, behind the reverse proxy plugin on three serving routers. Visitors use a stock router's
// HTTP proxy. The site must be back immediately after the plugin is killed.
func TestProxyPlugin(t *testing.T) {
	t.Parallel() // this test mostly waits
	i2pd.Require(t)
	server := startNginx(t)
	visitor := visitorRouters[0]
	net := i2pd.Start(t, i2pd.Config{
		Routers: 13, Floodfills: floodfills, Killable: members,
		Args: map[int][]string{visitor: {
			"--httpproxy.enabled=1", "--httpproxy.address=127.0.0.1", "--httpproxy.port=" + proxyPort,
			"--httpproxy.inbound.length=1", "--httpproxy.outbound.length=1", "--httpproxy.i2cp.leaseSetEncType=4",
		}},
	})
	supervisor, err := plugin.New(plugin.Config{
		Name: "proxy", Path: testBinary(t), Settings: fmt.Sprintf("target = %q\n", "http://"+server.addr), MustStart: true,
		AllowNetwork: true,
	})
	if err != nil {
		t.Fatal(err)
	}
	host := startService(t, "proxy", threeMembers(net), supervisor.Serve)
	dest, err := i2p.ParseDestinationBase64(host.dest)
	if err != nil {
		t.Fatal(err)
	}
	site := "http://" + dest.Base32()
	awaitSite(t, net, dest, site+"/")

	server.checkVisitor(t, site)
	server.checkHeaders(t, site)
	server.checkFile(t, site)
	usual := timeOf(t, site+"/")
	killPluginAndFetch(t, supervisor, site, usual)
	server.checkFile(t, site)
}

// testBinary returns the path of the test binary, which acts as the plugin; see TestMain.
func testBinary(t *testing.T) string {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	return self
}

// curl runs curl through the HTTP proxy of the visitor's router.
func curl(t *testing.T, args ...string) ([]byte, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, "curl", append([]string{"-sS", "--fail", "-x", "http://127.0.0.1:" + proxyPort}, args...)...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%w: %s", err, &stderr)
	}
	return out, err
}

// awaitSite waits until the site is reachable, which requires tunnels for both the site and the
// visitor, and a published LeaseSet. A router is slow to retry a failed lookup, so no request is
// made before the LeaseSet is in the netDB.
func awaitSite(t *testing.T, net *i2pd.Network, dest i2p.Destination, url string) {
	t.Helper()
	began := time.Now()
	for {
		err := errors.New("no floodfill has the site's LeaseSet")
		if found := net.LookupLeaseSet(t.Context(), dest.Hash()); len(found) > 0 {
			_, err = curl(t, url)
		}
		if err == nil {
			t.Logf("the site is reachable after %.1f s", time.Since(began).Seconds())
			return
		}
		if time.Since(began) > 90*time.Second {
			t.Fatalf("the site is not reachable: %v", err)
		}
		time.Sleep(500 * time.Millisecond)
	}
}

// timeOf fetches a page, and returns how long that took.
func timeOf(t *testing.T, url string) time.Duration {
	t.Helper()
	began := time.Now()
	if page, err := curl(t, url); err != nil || !strings.Contains(string(page), nginxPage) {
		t.Errorf("page = %q, %v; want it to contain %q", page, err, nginxPage)
	}
	return time.Since(began)
}

// killPluginAndFetch kills the plugin with SIGKILL, and immediately requests a page.
func killPluginAndFetch(t *testing.T, s *plugin.Supervisor, site string, usual time.Duration) {
	t.Helper()
	stats := s.Stats()
	if len(stats.Instances) != 1 {
		t.Fatalf("plugin stats = %+v, want 1 instance", stats)
	}
	if err := syscall.Kill(stats.Instances[0].PID, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	took := timeOf(t, site+"/")
	t.Logf("a page took %d ms, and %d ms right after kill -9 of the plugin", usual.Milliseconds(), took.Milliseconds())
	// Allow a second for the plugin to start, plus a margin for variation in the network.
	if limit := time.Second + 2*usual + 2*time.Second; took > limit {
		t.Errorf("the page took %v after the kill, want at most %v", took, limit)
	}
	if after := s.Stats(); after.Restarts != 1 || after.LastExit.Reason == "" {
		t.Errorf("plugin stats after the kill = %+v, want 1 restart and an exit reason", after)
	}
}

const nginxPage = "served by nginx"

// An nginxServer is a stock nginx with its own configuration and files.
type nginxServer struct {
	addr string
	dir  string
	sum  [32]byte // hash of the large file
}

// nginxConf sets no user, since nginx runs as a single process. The access log records all the
// visitor headers.
const nginxConf = `
daemon off;
master_process off;
pid %[1]s/nginx.pid;
error_log %[1]s/error.log;
events { worker_connections 64; }
http {
	log_format visitors '$request_uri|$http_x_i2p_destb32|$http_x_i2p_desthash|$http_x_i2p_destb64';
	access_log %[1]s/access.log visitors;
	client_body_temp_path %[1]s/body;
	proxy_temp_path %[1]s/proxy;
	fastcgi_temp_path %[1]s/fastcgi;
	uwsgi_temp_path %[1]s/uwsgi;
	scgi_temp_path %[1]s/scgi;
	server {
		listen %[2]s;
		root %[1]s/www;
	}
}
`

// startNginx runs nginx on loopback until the test ends. If nginx or curl is missing, the test is
// skipped or fails, as it does without i2pd.
func startNginx(t *testing.T) *nginxServer {
	t.Helper()
	i2pd.RequireTool(t, "curl")
	binary := i2pd.RequireTool(t, "nginx")
	s := &nginxServer{addr: testkit.ReserveAddr(t), dir: t.TempDir()}
	s.write(t, "nginx.conf", []byte(fmt.Sprintf(nginxConf, s.dir, s.addr)))
	s.write(t, "www/index.html", []byte(nginxPage))
	file := make([]byte, fileSize)
	_, _ = rand.NewChaCha8([32]byte{1}).Read(file) // never fails
	s.sum = sha256.Sum256(file)
	s.write(t, "www/file.bin", file)

	cmd := exec.Command(binary, "-p", s.dir, "-c", filepath.Join(s.dir, "nginx.conf"), "-e", filepath.Join(s.dir, "error.log"))
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		<-exited
	})
	for began := time.Now(); ; time.Sleep(20 * time.Millisecond) {
		conn, err := net.Dial("tcp", s.addr)
		if err == nil {
			conn.Close()
			return s
		}
		if len(exited) > 0 || time.Since(began) > time.Minute {
			log, _ := os.ReadFile(filepath.Join(s.dir, "error.log"))
			t.Fatalf("nginx did not start: %v: %s", err, log)
		}
	}
}

func (s *nginxServer) write(t *testing.T, name string, content []byte) {
	t.Helper()
	path := filepath.Join(s.dir, name)
	err := os.MkdirAll(filepath.Dir(path), 0o755)
	if err == nil {
		err = os.WriteFile(path, content, 0o644)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// checkVisitor checks that nginx receives the visitor's real identity, and not the headers that the
// visitor forged.
func (s *nginxServer) checkVisitor(t *testing.T, site string) {
	t.Helper()
	forged := strings.Repeat("a", 52) + ".b32.i2p"
	if _, err := curl(t, "-H", "X-I2P-DestB32: "+forged, "-H", "X_I2P_DestB32: "+forged, site+"/?who"); err != nil {
		t.Fatal(err)
	}
	log, err := os.ReadFile(filepath.Join(s.dir, "access.log"))
	if err != nil {
		t.Fatal(err)
	}
	_, line, found := strings.Cut(string(log), "/?who|")
	line, _, _ = strings.Cut(line, "\n")
	fields := strings.Split(line, "|")
	if !found || len(fields) != 3 {
		t.Fatalf("access log = %q, want a line for /?who with 3 fields", log)
	}
	visitor, err := i2p.ParseDestinationBase64(fields[2])
	hash := visitor.Hash()
	if err != nil || fields[0] != visitor.Base32() || fields[1] != i2p.Base64.EncodeToString(hash[:]) {
		t.Errorf("visitor headers: address %.60q, hash %q, Destination %.20q, error %v; want all to identify the same Destination", fields[0], fields[1], fields[2], err)
	}
}

// checkHeaders checks that responses reveal no more about the server than i2pd's own tunnels do.
func (s *nginxServer) checkHeaders(t *testing.T, site string) {
	t.Helper()
	direct, err := exec.Command("curl", "-sS", "-D", "-", "-o", os.DevNull, "http://"+s.addr+"/").Output()
	if err != nil || !bytes.Contains(direct, []byte("\r\nServer: nginx")) || !bytes.Contains(direct, []byte("\r\nDate: ")) {
		t.Fatalf("headers directly from nginx = %q, %v; want Server and Date", direct, err)
	}
	headers, err := curl(t, "-D", "-", "-o", os.DevNull, site+"/")
	if err != nil || !bytes.Contains(headers, []byte(" 200 ")) {
		t.Fatalf("headers through the proxy = %q, %v; want status 200", headers, err)
	}
	for _, name := range []string{"Server", "Date", "X-Powered-By"} {
		if bytes.Contains(bytes.ToLower(headers), []byte("\r\n"+strings.ToLower(name)+":")) {
			t.Errorf("visitors receive the %s header: %q", name, headers)
		}
	}
}

// checkFile downloads the large file, and verifies its hash.
func (s *nginxServer) checkFile(t *testing.T, site string) {
	t.Helper()
	began := time.Now()
	file, err := curl(t, site+"/file.bin")
	if err != nil || sha256.Sum256(file) != s.sum {
		t.Errorf("download failed or is corrupt: got %d of %d bytes: %v", len(file), fileSize, err)
		return
	}
	t.Logf("%.1f MB in %.1f s", float64(len(file))/1e6, time.Since(began).Seconds())
}
