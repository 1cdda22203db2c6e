package proxy

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"github.com/onelease/onelease/i2p/admission"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/test/testkit"
)

// showSource starts a target that responds with the visitor's source address, and returns its port.
func showSource(t *testing.T, address string) (port string) {
	ln := testkit.Must(net.Listen("tcp", address))
	t.Cleanup(func() { ln.Close() })
	go http.Serve(ln, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		host, _ := splitHost(r.RemoteAddr)
		io.WriteString(w, host)
	}))
	_, port = splitHost(ln.Addr().String())
	return port
}

func worldWith(t *testing.T, settings string) *world {
	s := new(Service)
	testkit.Check(t, tomlconf.Decode([]byte(settings), s))
	return newWorld(t, s)
}

func TestUniqueLocalIsTheDefault(t *testing.T) {
	port := showSource(t, "127.0.0.1:0")
	for _, target := range []string{"http://127.0.0.1", "http://LocalHost.", "http://0.0.0.0", "http://[::ffff:127.0.0.1]", "tcp://localhost"} {
		w := worldWith(t, "target = '"+target+":"+port+"'")
		want := admission.LocalStandIn(w.visitor.Hash, netip.Addr{}).String()
		if _, got := w.get("/"); got != want {
			t.Errorf("source address at %s = %s, want %s", target, got, want)
		}
	}

	if _, got := worldWith(t, "unique-local = false\ntarget = 'http://127.0.0.1:"+port+"'").get("/"); got != "127.0.0.1" {
		t.Errorf("source address with unique-local = false is %s, want 127.0.0.1", got)
	}
}

func TestProxyProtocolComesFromTheHost(t *testing.T) {
	target := lineTarget(t, func(conn net.Conn) {
		host, _ := splitHost(conn.RemoteAddr().String())
		io.WriteString(conn, host+"\n")
		io.Copy(io.Discard, conn)
	})
	for setting, wantHost := range map[string]bool{"": true, "unique-local = true": false} {
		conn := worldWith(t, setting+"\nproxy-protocol = 'v1'\ntarget = '"+target+"'").dial()
		got := testkit.Must(bufio.NewReader(conn).ReadString('\n'))
		conn.Close()
		if isHost := got == "127.0.0.1\n"; isHost != wantHost {
			t.Errorf("source address with %q = %q, want 127.0.0.1: %v", setting, got, wantHost)
		}
	}
}

func TestOnlyLoopbackNamesGetUniqueLocal(t *testing.T) {
	for host, want := range map[string]bool{"localhost": true, "192.0.2.1": false, "::1": false} {
		if got := resolveLoopback(t.Context(), host); got.IsValid() != want {
			t.Errorf("loopback address of %s = %v, want one: %v", host, got, want)
		}
	}
}

func TestTargetOnIPv6(t *testing.T) {
	if !testkit.HasIPv6() {
		t.Skip("needs IPv6")
	}
	_, port := splitHost(testkit.ReserveAddr(t)) // nothing listens there on IPv4
	showSource(t, "[::1]:"+port)
	hosts := []string{"[::1]"}
	if _, err := net.ResolveIPAddr("ip6", "localhost"); err == nil {
		hosts = append(hosts, "localhost")
	}

	const remedy = "unique-local = false"
	for _, host := range hosts {
		for _, setting := range []string{"", remedy} {
			w := worldWith(t, setting+"\ntarget = 'http://"+host+":"+port+"'")
			_, got := w.get("/")
			if warns := strings.Contains(w.log.String(), remedy); got != "::1" || warns != (setting == "") {
				t.Errorf("%s with %q: page %q and log %q, want ::1, and a warning only by default", host, setting, got, w.log.String())
			}
		}
	}

	if resp, _ := worldWith(t, "unique-local = true\ntarget = 'http://localhost:"+port+"'").get("/"); resp.StatusCode != http.StatusServiceUnavailable {
		t.Errorf("response with unique-local = true is %s, want 503", resp.Status)
	}
}
