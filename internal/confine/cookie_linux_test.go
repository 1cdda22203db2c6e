package confine_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/onelease/onelease/internal/confine"
	"github.com/onelease/onelease/internal/unixsock"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// clientName makes the test binary a client. Its arguments are a kind of client, the socket and the path.
const clientName = "client"

func init() {
	if os.Args[0] == clientName {
		fmt.Print(request(os.Args[1], os.Args[2], os.Args[3]))
		syscall.Exit(0) // os.Exit sleeps under the race detector
	}
}

// request returns the status of a response, or 0 if the socket is unreachable.
func request(kind, socket, path string) int {
	r := testkit.Must(http.NewRequest(http.MethodGet, "http://backend"+path, nil))
	var transport http.RoundTripper = &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("unix", socket)
	}}
	switch kind {
	case "command":
		transport = unixsock.Transport(socket)
	case "unmarked":
		_ = unix.Setrlimit(unix.RLIMIT_LOCKS, &unix.Rlimit{Cur: unix.RLIM_INFINITY, Max: unix.RLIM_INFINITY}) // must fail
	}
	response, err := transport.RoundTrip(r)
	if err != nil {
		return 0
	}
	response.Body.Close()
	return response.StatusCode
}

func client(kind, socket, path string) *exec.Cmd {
	return &exec.Cmd{Path: testkit.Must(os.Executable()), Args: []string{clientName, kind, socket, path}}
}

func TestConfinedProgramLacksTheCookie(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Run("this kernel", checkCookie)
	confine.WithoutPeerPidfd(t)
	t.Run("before Linux 6.5", checkCookie)
}

func checkCookie(t *testing.T) {
	dir := testkit.SocketDir(t)
	socket := filepath.Join(dir, "s")
	ln := testkit.Must(unixsock.ListenWithCookie(socket))
	server := &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})}
	ln.Guard(server, func(r *http.Request) bool { return r.URL.Path == "/keys" })
	go server.Serve(ln)
	defer server.Close()

	checkConfined := func(t *testing.T) {
		view := confine.NewView([]string{dir}, nil, nil)
		for _, test := range []struct{ kind, path, want string }{
			{"command", "/keys", "403"}, {"cookieless", "/keys", "403"}, {"unmarked", "/keys", "403"}, {"cookieless", "/status.json", "200"},
		} {
			if confine.HidesSockets() {
				test.want = "0"
			}
			cmd, out := client(test.kind, socket, test.path), new(strings.Builder)
			cmd.Stdout = out
			testkit.Check(t, view.Start(cmd))
			testkit.Check(t, cmd.Wait())
			if out.String() != test.want {
				t.Errorf("status of %s for a confined %s client = %s, want %s", test.path, test.kind, out, test.want)
			}
		}
	}
	checkUnconfined := func(kind string, want int) {
		t.Helper()
		if got := string(testkit.Must(client(kind, socket, "/keys").Output())); got != fmt.Sprint(want) {
			t.Errorf("status for an unconfined %s client = %s, want %d", kind, got, want)
		}
	}

	confine.WithEachVersion(t, checkConfined)
	checkUnconfined("command", http.StatusOK)
	checkUnconfined("cookieless", http.StatusForbidden)

	testkit.Check(t, os.Truncate(unixsock.CookiePath(socket), 0)) // as on a full disk
	confine.WithEachVersion(t, checkConfined)
	checkUnconfined("command", http.StatusOK)
}

// TestExitedPeerMayBeConfined checks that a PID is not believed once it can belong to another process.
func TestExitedPeerMayBeConfined(t *testing.T) {
	socket := filepath.Join(testkit.SocketDir(t), "s")
	ln := testkit.Must(net.Listen("unix", socket))
	defer ln.Close()
	cmd := client("cookieless", socket, "/")
	testkit.Check(t, cmd.Start())
	defer cmd.Wait()
	conn := testkit.Must(ln.Accept()).(*net.UnixConn)
	defer conn.Close()

	testkit.Check(t, cmd.Process.Signal(syscall.SIGKILL))
	io.Copy(io.Discard, conn)
	testkit.Until(t, "the peer is doubted", func() bool { return confine.MayBeConfined(conn) || !confine.Supported() })
}

func TestReusedPIDIsNotThePeer(t *testing.T) {
	confine.WithoutPeerPidfd(t)
	socket := filepath.Join(testkit.SocketDir(t), "s")
	ln := testkit.Must(net.Listen("unix", socket))
	defer ln.Close()
	cmd := client("cookieless", socket, "/")
	testkit.Check(t, cmd.Start())
	defer cmd.Wait()
	conn := testkit.Must(ln.Accept()).(*net.UnixConn)
	defer conn.Close()
	file := testkit.Must(conn.File())
	defer file.Close()

	for pid, isPeer := range map[int]bool{cmd.Process.Pid: true, os.Getpid(): false, os.Getppid(): false} {
		pidfd, err := confine.OpenPeer(int(file.Fd()), pid)
		if err == nil {
			unix.Close(pidfd)
		}
		if (err == nil) != isPeer {
			t.Errorf("OpenPeer(%d) = %v, want success only for the client, %d", pid, err, cmd.Process.Pid)
		}
	}
}
