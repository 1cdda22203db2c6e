//go:build linux

package clients

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/testkit"
)

func TestMain(m *testing.M) { os.Exit(i2pd.Main(m)) }

// stepTimeout limits a command, or the wait for a result.
const stepTimeout = 4 * time.Minute

// apacheConf serves files, WebDAV and git. It takes the directory and the port.
const apacheConf = `ServerName localhost
ServerRoot /usr/lib/apache2/modules
Listen 127.0.0.1:%[2]d
LoadModule mpm_prefork_module mod_mpm_prefork.so
LoadModule authz_core_module mod_authz_core.so
LoadModule alias_module mod_alias.so
LoadModule cgi_module mod_cgi.so
LoadModule dav_module mod_dav.so
LoadModule dav_fs_module mod_dav_fs.so
LoadModule env_module mod_env.so
LoadModule mime_module mod_mime.so
User www-data
Group www-data
TypesConfig /etc/mime.types
PidFile %[1]s/pid
ErrorLog %[1]s/error.log
CustomLog %[1]s/access.log "%%m %%U %%>s"
DocumentRoot %[1]s/www
DavLockDB %[1]s/www/locks
<Location /dav>
	Dav On
</Location>
SetEnv GIT_PROJECT_ROOT %[1]s/www
SetEnv GIT_HTTP_EXPORT_ALL 1
ScriptAlias /git/ /usr/lib/git-core/git-http-backend/
`

// A site is an Apache, and the keys of the Destination that leads to it.
type site struct {
	dir     string
	port    int
	keys    string
	address string
}

func newSite(t *testing.T, port int) *site {
	keys := testkit.Must(i2p.GenerateKeys())
	// Apache's user could not enter t.TempDir.
	s := &site{dir: testkit.Must(os.MkdirTemp("", "apache")), port: port, keys: string(keys.Bytes()), address: keys.Destination.Base32()}
	t.Cleanup(func() { os.RemoveAll(s.dir) })
	run(t, s.dir, "chmod o+x ..") // the directory of this run; see i2pd.Main
	testkit.Check(t, os.Chmod(s.dir, 0o755))
	s.publish(t, "hosts.txt", strings.Repeat("# long enough to be compressed\n", 500)+"example.i2p="+i2p.Base64.EncodeToString(keys.Destination.Bytes())+"\n")

	conf := testkit.WriteFile(t, filepath.Join(s.dir, "conf"), fmt.Sprintf(apacheConf, s.dir, port), 0o600)
	start(t, "setsid", "/usr/sbin/apache2", "-f", conf, "-D", "FOREGROUND") // it signals its process group
	return s
}

func (s *site) url(name string) string  { return "http://" + s.address + "/" + name }
func (s *site) path(name string) string { return filepath.Join(s.dir, "www", name) }

// publish writes a file. It is dated back, because Apache gives a new file only a weak ETag.
func (s *site) publish(t *testing.T, name, content string) {
	testkit.WriteFile(t, s.path(name), content, 0o644)
	testkit.Check(t, os.Chtimes(s.path(name), time.Time{}, time.Now().Add(-time.Hour)))
	run(t, s.dir, "chown -R www-data: www")
}

// awaitLog waits for a line of the access log, such as "GET /file 304".
func (s *site) awaitLog(t *testing.T, line string) {
	t.Helper()
	await(t, "Apache logs "+line, func() bool { return strings.Contains(read(s.dir, "access.log"), line) })
}

func await(t *testing.T, what string, done func() bool) {
	t.Helper()
	testkit.Within(t, stepTimeout, what, func() bool {
		time.Sleep(200 * time.Millisecond)
		return done()
	})
}

// read returns the content of a file, or "" if there is none.
func read(path ...string) string {
	content, _ := os.ReadFile(filepath.Join(path...))
	return string(content)
}

// randomText returns lines that compress only a little.
func randomText(size int) string {
	var text strings.Builder
	for text.Len() < size {
		text.WriteString(rand.Text() + "\n")
	}
	return text.String()
}

// start runs a program until the test ends.
func start(t *testing.T, program string, args ...string) {
	p := i2pd.NewProcess(filepath.Base(program), filepath.Join(t.TempDir(), "log"))
	testkit.Check(t, p.Launch(exec.Command(program, args...)))
	t.Cleanup(func() {
		p.Terminate(10 * time.Second)
		if t.Failed() {
			t.Logf("log of %s:\n%s", p, strings.Join(p.LastWords(20), "\n"))
		}
	})
}

// run runs a shell script in dir, without the user's settings, and returns its output.
func run(t *testing.T, dir, format string, args ...any) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), stepTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", "-exc", fmt.Sprintf(format, args...))
	cmd.Dir = dir
	cmd.Env = []string{"HOME=" + dir, "PATH=" + os.Getenv("PATH"), "GIT_CONFIG_NOSYSTEM=1"}
	cmd.WaitDelay = time.Second

	output, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("script failed: %v\n%s", err, output)
	}
	return string(output)
}

// A copier passes on one direction of a connection.
type copier func(to io.Writer, from io.Reader)

func copyAll(to io.Writer, from io.Reader) { io.Copy(to, from) }

// relay returns an address that leads to target. A connection closes when one of the copiers returns.
func relay(t *testing.T, target string, toTarget, fromTarget copier) string {
	ln := testkit.Must(net.Listen("tcp", "127.0.0.1:0"))
	t.Cleanup(func() { ln.Close() })
	serve := func(client net.Conn) {
		defer client.Close()
		server, err := net.Dial("tcp", target)
		if err != nil {
			return
		}
		go func() {
			toTarget(server, client)
			server.Close()
		}()
		fromTarget(client, server)
	}
	go func() {
		for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
			go serve(conn)
		}
	}()
	return ln.Addr().String()
}
