package stock

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/operator/webconsole"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/testkit"
)

// TestImport serves a tunnels.conf with i2pd, and then with the configuration that "onelease config
// import" generates from it. The visitors are i2pd client tunnels. They and the web servers must
// observe the same behaviour both times.
func TestImport(t *testing.T) {
	i2pd.Require(t)
	t.Parallel()
	const source, target, firstVisitor, secondVisitor = 5, 6, 7, 8
	dir, program := t.TempDir(), programs.Build(t, "cmd/onelease")
	write := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	keys, keysLine := map[string]*i2p.Keys{}, map[string]string{}
	for _, name := range []string{"blog", "shop", "alice", "bob"} {
		// Onelease differs from i2pd for hashes that would give a trusted or the broadcast address.
		for keys[name] == nil || keys[name].Destination.Hash()[0]%255 == 0 {
			keys[name] = testkit.Keys(t)
		}
		path := write(name+".dat", string(keys[name].Bytes()))
		keysLine[name] = "keys = " + strings.Repeat("../", 16) + path[1:] + "\ninbound.length = 1\noutbound.length = 1\n" // relative to i2pd's directory
	}
	server := func(name, kind, site, more string) string {
		web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			from, _, _ := net.SplitHostPort(r.RemoteAddr)
			w.Header().Set("X-App", name)
			fmt.Fprintf(w, "%s saw %s %s from %s for %s", name, r.Method, r.URL, from, r.Host)
			for _, header := range []string{"X-I2P-DestB32", "X-I2P-DestHash", "X-I2P-DestB64", "Cookie"} {
				fmt.Fprintf(w, ", %s %q", header, r.Header.Values(header))
			}
		}))
		t.Cleanup(web.Close)
		return fmt.Sprintf("[%s]\ntype = %s\nhost = 127.0.0.1\nport = %d\n%s%s\n", name, kind, web.Listener.Addr().(*net.TCPAddr).Port, keysLine[site], more)
	}
	tunnels := write("tunnels.conf", server("web", "http", "blog", "inport = 80\nhostoverride = blog.i2p")+
		server("raw", "server", "blog", "inport = 5222\nenableuniquelocal = false")+
		server("private", "server", "blog", "inport = 22\naccesslist = "+strings.TrimSuffix(keys["alice"].Destination.Base32(), ".b32.i2p"))+
		server("store", "http", "shop", ""))

	// Bob is refused only after an earlier visit has shown that he can reach the site.
	visits := []struct {
		visitor, site string
		port          int
		answers       string
	}{
		{"alice", "blog", 80, "web"}, {"alice", "blog", 0, "web"}, {"alice", "blog", 9999, "web"}, {"alice", "blog", 5222, "raw"},
		{"alice", "blog", 22, "private"}, {"alice", "shop", 80, "store"}, {"bob", "blog", 80, "web"}, {"bob", "blog", 22, ""},
	}
	args, entries := map[int][]string{source: {"--tunconf=" + tunnels}}, map[int]string{}
	for _, router := range []int{firstVisitor, secondVisitor} {
		entries[router] = i2pd.NewAddr(t).String()
		var text strings.Builder
		for i, v := range visits {
			fmt.Fprintf(&text, "[%d]\ntype = client\naddress = %s\nport = %d\ndestination = %s\ndestinationport = %d\n%s",
				i, entries[router], 2000+i, keys[v.site].Destination.Base32(), v.port, keysLine[v.visitor])
		}
		args[router] = []string{"--tunconf=" + write(fmt.Sprint("visitor-", router), text.String())}
	}
	network := i2pd.Start(t, i2pd.Config{Routers: 9, Floodfills: 5, Killable: []int{source}, Args: args})
	visitAll := func(router int) (seen []string) {
		for i, v := range visits {
			var text string
			testkit.Within(t, 3*time.Minute, fmt.Sprintf("%+v through router %d", v, router), func() bool {
				text = visitThrough(net.JoinHostPort(entries[router], fmt.Sprint(2000+i)))
				return strings.Contains(text, v.answers+" saw GET") || (v.answers == "" && text != "timeout")
			})
			seen = append(seen, text)
		}
		return seen
	}
	before := visitAll(firstVisitor)

	network.Router(source).Kill()
	leaseSets := func(site string) map[int]webconsole.LeaseSet {
		return network.LookupLeaseSet(t.Context(), keys[site].Destination.Hash())
	}
	old := map[string]map[int]webconsole.LeaseSet{"blog": leaseSets("blog"), "shop": leaseSets("shop")}
	config, err := exec.Command(program, "config", "import", tunnels, "--router", "a="+network.Router(target).I2CPAddr()).Output()
	if err != nil {
		t.Fatal(err)
	}
	up := i2pd.NewProcess("onelease up", filepath.Join(dir, "up.log"))
	if err := up.Launch(exec.Command(program, "up", "--config", write("up.toml", string(config)))); err != nil {
		t.Fatal(err)
	}
	defer up.Kill()
	for _, site := range []string{"blog", "shop"} {
		testkit.Within(t, 3*time.Minute, "the floodfills have a new LeaseSet for "+site, func() bool {
			current, outdated := leaseSets(site), 0
			for i, ls := range current {
				if ls.Expires.Equal(old[site][i].Expires) {
					outdated++
				}
			}
			return len(current) > 2*outdated // floodfills far from the key may keep the old one
		})
	}
	for i, after := range visitAll(secondVisitor) {
		if visits[i].answers == "store" { // unlike i2pd, the proxy replaces a Host that is not the site's
			before[i] = strings.Replace(before[i], "for asked.i2p", "for "+keys["shop"].Destination.Base32(), 1)
		}
		if t.Logf("%+v: %.150s", visits[i], after); after != before[i] || (after == "refused") != (visits[i].answers == "") {
			t.Errorf("visit %+v differs\nwith i2pd:     %s\nwith Onelease: %s", visits[i], before[i], after)
		}
	}
}

// visitThrough sends a request through a client tunnel, and describes the response.
func visitThrough(address string) string {
	conn, err := net.Dial("tcp", address)
	if err != nil {
		return err.Error()
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(15 * time.Second))
	io.WriteString(conn, "GET /a%20b?c=d HTTP/1.1\r\nHost: asked.i2p\r\nCookie: a=b\r\nConnection: close\r\n\r\n")
	reader := bufio.NewReader(conn)
	if _, err := reader.Peek(1); os.IsTimeout(err) {
		return "timeout"
	} else if err != nil {
		return "refused"
	}
	response, err := http.ReadResponse(reader, nil)
	if err != nil {
		return err.Error()
	}
	body, err := io.ReadAll(response.Body)
	return fmt.Sprintf("%s, %s, %s, %v: %s", response.Status, response.Header.Get("X-App"), response.Header.Get("Content-Type"), err, body)
}
