package visitors

import (
	"fmt"
	"net"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/onelease/onelease/backend/servicetest"
	"github.com/onelease/onelease/operator/doctor"
	"github.com/onelease/onelease/plugins/proxy"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

func TestNginx(t *testing.T) {
	compareServers(t, "/etc/nginx/conf.d", "server { listen 80; server_name %s; root /var/www/public; }", "target-exposed",
		"/usr/sbin/nginx", "-g", "daemon off;")
}

func TestApache(t *testing.T) {
	compareServers(t, "/etc/apache2/sites-enabled", "<VirtualHost *:80>\nServerName %s\nDocumentRoot /var/www/public\n</VirtualHost>", "target-exposed",
		"/usr/sbin/apache2ctl", "-D", "FOREGROUND")
}

// etag matches the ETag header, which is encrypted with each site's own key.
var etag = regexp.MustCompile(`ETag: (W/)?\\".*?\\"`)

// compareServers runs a web server with Debian's default configuration on both machines, and
// compares the responses. Each machine also serves a public site, which is configured as a virtual
// host in the directory sites. faults lists the faults that doctor must report.
func compareServers(t *testing.T, sites, virtualHost, faults string, server ...string) {
	if !switches.On(switches.Tools) {
		t.Skip("needs nginx, Apache and ONELEASE_TEST=netns,tools")
	}
	compareMachines(t, func(m machine) map[string]string {
		runCommand(t, "cp", "-rL", sites, "sites")
		testkit.WriteFile(t, "sites/public.conf", fmt.Sprintf(virtualHost, m.domain), 0o644)
		testkit.Check(t, syscall.Mount("sites", sites, "", syscall.MS_BIND, ""))
		for _, dir := range []string{"/var/www", "/var/log", "/run"} {
			testkit.Check(t, syscall.Mount("tmpfs", dir, "tmpfs", 0, "mode=755"))
		}
		m.writeSite(t, "/var/www/html")
		testkit.WriteFile(t, "/var/www/public/index.html", "the public site of "+m.name, 0o644)
		runCommand(t, "mkdir", "-p", "/var/log/nginx", "/var/log/apache2", "/run/lock")
		runCommand(t, "chmod", "-R", "a+rX", "/var/www")
		process := exec.Command(server[0], server[1:]...) // exits when the namespace's init process does
		testkit.Check(t, process.Start())
		testkit.Until(t, "the server listens", func() bool {
			conn, err := net.Dial("tcp", "127.0.0.1:80")
			return err == nil && conn.Close() == nil
		})

		service := &proxy.Service{Target: "http://127.0.0.1:80"}
		var found []string
		for _, r := range doctor.Run(t.Context(), doctor.Config{Services: []doctor.Service{{Name: "web", Settings: service}}}).Results {
			if r.Fault != "" {
				found = append(found, r.Fault)
			}
		}
		if strings.Join(slices.Compact(found), " ") != faults {
			t.Errorf("doctor reports %q, want %q", found, faults)
		}

		responses := exchange(t, servicetest.Start(t, service, servicetest.Options{}), map[string]uint16{"proxy": 80}, fixedRequests())
		if homePage := responses[fmt.Sprintf("proxy: %q", get("/"))]; !strings.Contains(homePage, "<h1>hello") {
			t.Errorf("GET / = %s, want the home page", homePage)
		}
		for request, response := range responses {
			responses[request] = etag.ReplaceAllString(response, "ETag")
		}
		return responses
	})
}
