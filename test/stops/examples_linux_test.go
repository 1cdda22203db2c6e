package stops

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

var b32Address = regexp.MustCompile(`[a-z2-7]{52}\.b32\.i2p`)

// TestExamplesFinishAtCtrlC interrupts the README's program, and the other web servers that run on "onelease simnet"
// alone, in the middle of a request.
func TestExamplesFinishAtCtrlC(t *testing.T) {
	switches.SkipUnlessLong(t)
	onelease := programs.Build(t, "cmd/onelease")
	built := map[string]string{}
	for _, name := range []string{"minimal", "hello", "assembly"} {
		built[name] = programs.Build(t, "examples/"+name)
	}

	for name, program := range built {
		t.Run(name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			proxy := testkit.ReserveAddr(t)
			network := []string{"--network", "network.toml"}
			var args []string
			if name == "assembly" {
				router := testkit.ReserveAddr(t)
				network = []string{"--i2cp", router}
				args = []string{testkit.WriteFile(t, filepath.Join(t.TempDir(), "site.dat"), testkit.Keys(t).Bytes(), 0o600), router}
			}
			start(t, "simnet.log", onelease, append([]string{"simnet", "--http-proxy", proxy}, network...)...)
			awaitLogged(t, "simnet.log", regexp.MustCompile(regexp.QuoteMeta(proxy)))
			example := start(t, "example.log", program, args...)
			address := awaitLogged(t, "example.log", b32Address)

			var conn net.Conn
			testkit.Until(t, "a stream", func() bool {
				conn = connect(t, proxy, address)
				return conn != nil
			})
			io.WriteString(conn, "GET / HTTP/1.0\r\n")
			time.Sleep(time.Second) // the server has usually accepted the stream long before
			testkit.Check(t, example.Process.Signal(os.Interrupt))
			time.Sleep(time.Second) // without a handler for the signal, it has exited by then
			io.WriteString(conn, "\r\n")

			if response, err := io.ReadAll(conn); !strings.Contains(string(response), "Hello") {
				t.Errorf("response = %q, %v; want the page", response, err)
			}
			conn.Close()
			<-example.exited
			if !example.ProcessState.Success() {
				t.Errorf("exit = %v, want success; log:\n%s", example.ProcessState, testkit.Must(os.ReadFile("example.log")))
			}
		})
	}
}

// awaitLogged returns the first match in a log.
func awaitLogged(t *testing.T, log string, pattern *regexp.Regexp) (match string) {
	testkit.Until(t, pattern.String()+" in "+log, func() bool {
		match = string(pattern.Find(testkit.Must(os.ReadFile(log))))
		return match != ""
	})
	return match
}

// connect returns a stream to a site through an HTTP proxy, or nil.
func connect(t *testing.T, proxy, address string) net.Conn {
	conn := testkit.Must(net.Dial("tcp", proxy))
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(testkit.HangLimit))

	fmt.Fprintf(conn, "CONNECT %[1]s:80 HTTP/1.1\r\nHost: %[1]s\r\n\r\n", address)
	response, err := http.ReadResponse(bufio.NewReader(conn), &http.Request{Method: http.MethodConnect})
	if err != nil || response.StatusCode != http.StatusOK {
		conn.Close()
		return nil
	}
	return conn
}
