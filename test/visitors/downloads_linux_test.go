package visitors

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/servicetest"
	"github.com/onelease/onelease/i2p/streaming/download"
	"github.com/onelease/onelease/plugins/proxy"
	"github.com/onelease/onelease/plugins/site"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// A webServer has its default ETag. Its config takes a directory, whose folder www it serves, and an address.
type webServer struct {
	name, config string
	command      []string // the path of the config follows
}

var webServers = []webServer{
	{
		name: "nginx",
		config: `daemon off; master_process off; pid %[1]s/pid; events {}
http {
	access_log off;
	client_body_temp_path %[1]s/temp; # only root can create the default folders
	proxy_temp_path %[1]s/temp;
	fastcgi_temp_path %[1]s/temp;
	uwsgi_temp_path %[1]s/temp;
	scgi_temp_path %[1]s/temp;
	server { listen %[2]s; root %[1]s/www; }
}`,
		command: []string{"/usr/sbin/nginx", "-e", "stderr", "-c"},
	},
	{
		name: "Apache",
		config: `LoadModule mpm_prefork_module /usr/lib/apache2/modules/mod_mpm_prefork.so
LoadModule authz_core_module /usr/lib/apache2/modules/mod_authz_core.so
LoadModule status_module /usr/lib/apache2/modules/mod_status.so
LoadModule info_module /usr/lib/apache2/modules/mod_info.so
<Location /server-status>
SetHandler server-status
</Location>
<Location /server-info>
SetHandler server-info
</Location>
ServerName localhost
PidFile %[1]s/pid
ErrorLog %[1]s/log
KeepAlive Off
DocumentRoot %[1]s/www
Listen %[2]s
`,
		command: []string{"/usr/sbin/apache2", "-X", "-f"},
	},
}

// start serves a directory from writeDownload, and returns the server's address.
func (s webServer) start(t *testing.T, dir string) string {
	address := testkit.ReserveAddr(t)
	config := filepath.Join(dir, "config")
	testkit.WriteFile(t, config, fmt.Sprintf(s.config, dir, address), 0o644)

	process := exec.Command(s.command[0], append(s.command[1:], config)...)
	process.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Apache signals its whole group
	testkit.Check(t, process.Start())
	t.Cleanup(func() {
		process.Process.Kill()
		process.Wait()
	})

	testkit.Until(t, s.name+" listens", func() bool {
		conn, err := net.Dial("tcp", address)
		return err == nil && conn.Close() == nil
	})
	return address
}

// writeDownload returns a directory that any user can read, with a file of that time in its folder www.
func writeDownload(t *testing.T, modified time.Time) string {
	dir := testkit.Must(os.MkdirTemp("", "download"))
	t.Cleanup(func() { os.RemoveAll(dir) })
	path := filepath.Join(dir, "www", "image.iso")
	testkit.WriteFile(t, path, strings.Repeat("\x00\x01", download.MinLength), 0o644)
	testkit.Check(t, os.Chtimes(path, modified, modified))
	testkit.Check(t, os.Chmod(dir, 0o755))
	testkit.Check(t, os.Chmod(filepath.Dir(path), 0o755))
	return dir
}

// continues reports whether a download from the service on port 80 would continue at that on port 81. It checks a whole
// file and a range.
func continues(t *testing.T, first, heir backend.Service) bool {
	world := servicetest.Start(t, backend.Services(first, heir), servicetest.Options{})
	for _, fields := range []string{"", "Range: bytes=1000-\r\n"} {
		request := "GET /image.iso HTTP/1.1\r\nHost: site.i2p\r\nAccept-Encoding: gzip\r\nConnection: close\r\n" + fields + "\r\n"
		var bodies []*download.Body
		for _, port := range []uint16{80, 81} {
			var watcher download.Watcher
			watcher.NoteRead([]byte(request))
			response := testkit.Must(send(t.Context(), world.Remote(), world.Address(port), request))
			body := watcher.NoteWrite(response)
			if body == nil {
				t.Fatalf("the response %.300q is no download", response)
			}
			bodies = append(bodies, body)
		}

		var checkpoint download.Checkpoint
		checkpoint.Cover(bodies[0])
		if !checkpoint.Matches(bodies[1]) {
			return false
		}
	}
	return true
}

var fileTime = time.Date(2020, 1, 2, 3, 4, 5, 0, time.UTC)

func TestDownloadsOfWebServersNeedEqualFileTimes(t *testing.T) {
	if !switches.On(switches.Tools) {
		t.Skip("needs nginx, Apache and ONELEASE_TEST=tools")
	}
	for _, server := range webServers {
		first := server.start(t, writeDownload(t, fileTime))
		for offset, want := range map[time.Duration]bool{0: true, time.Hour: false} {
			heir := server.start(t, writeDownload(t, fileTime.Add(offset)))
			for _, scheme := range []string{"http://", "tcp://"} {
				got := continues(t, &proxy.Service{Target: scheme + first, Port: 80}, &proxy.Service{Target: scheme + heir, Port: 81})
				if got != want {
					t.Errorf("%s behind %s, with file times %v apart: the download continues: %v, want %v", server.name, scheme, offset, got, want)
				}
			}
		}
	}
}

func TestDownloadsOfSiteContinueWithAnyFileTimes(t *testing.T) {
	switches.SkipUnlessSlow(t) // transfers megabytes
	serve := func(port uint16, modified time.Time) backend.Service {
		return &site.Service{Port: port, Root: filepath.Join(writeDownload(t, modified), "www")}
	}
	if !continues(t, serve(80, fileTime), serve(81, fileTime.Add(time.Hour))) {
		t.Error("the download does not continue, want it to")
	}
}
