package confine

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/onelease/onelease/test/testkit"
)

// attemptVariable makes the test binary run one of the attempts instead, and print its error.
const attemptVariable = "CONFINE_TEST_ATTEMPT"

func socketAttempt(family, kind int) func() error {
	return func() error {
		_, err := unix.Socket(family, kind, 0)
		return err
	}
}

var attempts = map[string]func() error{
	"tcp":     socketAttempt(unix.AF_INET, unix.SOCK_STREAM),
	"udp":     socketAttempt(unix.AF_INET, unix.SOCK_DGRAM),
	"ipv6":    socketAttempt(unix.AF_INET6, unix.SOCK_DGRAM),
	"netlink": socketAttempt(unix.AF_NETLINK, unix.SOCK_RAW), // it lists the machine's addresses
	"unix":    socketAttempt(unix.AF_UNIX, unix.SOCK_STREAM),
	"pair": func() error {
		_, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM, 0)
		return err
	},
	"aio": func() error {
		var context uintptr
		_, _, errno := unix.Syscall(unix.SYS_IO_SETUP, 1, uintptr(unsafe.Pointer(&context)), 0)
		return errno
	},
	"ring": func() error {
		var parameters [120]byte
		_, _, errno := unix.Syscall(unix.SYS_IO_URING_SETUP, 1, uintptr(unsafe.Pointer(&parameters)), 0)
		return errno
	},
}

// attempt runs one of the attempts as the child of a program in a View, and returns its error as text.
func attempt(t *testing.T, v *View, name string) string {
	t.Helper()
	var output strings.Builder
	cmd := exec.Command("/bin/sh", "-c", `"$0" && true`, testkit.Must(os.Executable()))
	cmd.Env = []string{attemptVariable + "=" + name}
	cmd.Stdout = &output
	testkit.Check(t, v.Start(cmd))
	testkit.Check(t, cmd.Wait())
	return output.String()
}

func TestAsyncIOIsDenied(t *testing.T) {
	skipUnlessOfflineWorks(t)
	for _, newView := range []func(hidden, shown, named []string) *View{NewView, NewOfflineView} {
		v := newView(nil, nil, nil)
		if got := attempt(t, v, "aio"); strings.Contains(got, unix.ENOSYS.Error()) {
			t.Errorf("io_setup by default = %q, want it allowed", got)
		}

		v.DenyAsyncIO()
		for _, name := range []string{"aio", "ring"} {
			if got := attempt(t, v, name); !strings.Contains(got, unix.ENOSYS.Error()) {
				t.Errorf("%s = %q, want ENOSYS", name, got)
			}
		}
	}
}

func skipUnlessOfflineWorks(t *testing.T) {
	if err := NewOfflineView(nil, nil, nil).CheckSupport(); err != nil {
		t.Skip(err)
	}
}

// reportsDenials is false in some containers.
func reportsDenials(t *testing.T) bool {
	v := NewOfflineView(nil, nil, nil)
	succeeds(t, v, "/", "true")
	return !v.MayLackNetwork()
}

func TestOfflineProgramHasOnlyUnixSockets(t *testing.T) {
	skipUnlessOfflineWorks(t)
	isReported := reportsDenials(t)
	for name, want := range map[string]struct {
		err    error
		isNeed bool // the attempt shows that the program needs the network
	}{
		"tcp":     {unix.EAFNOSUPPORT, true},
		"udp":     {unix.EAFNOSUPPORT, true},
		"ipv6":    {unix.EAFNOSUPPORT, true},
		"netlink": {unix.EAFNOSUPPORT, true},
		"ring":    {err: unix.ENOSYS},
		"unix":    {},
		"pair":    {},
	} {
		var notified atomic.Bool
		v := NewOfflineView(nil, nil, nil)
		v.OnNetworkDenial(func() { notified.Store(true) })

		if got := attempt(t, v, name); got != fmt.Sprint(want.err) {
			t.Errorf("%s: error = %s, want %v", name, got, want.err)
		}
		if isReported && (notified.Load() != want.isNeed || v.MayLackNetwork() != want.isNeed) {
			t.Errorf("%s: notified = %v and MayLackNetwork = %v, want %v", name, notified.Load(), v.MayLackNetwork(), want.isNeed)
		}
	}

	online := NewView(nil, nil, nil)
	if got := attempt(t, online, "tcp"); got != "<nil>" || online.MayLackNetwork() {
		t.Errorf("with the network, the error = %s and MayLackNetwork = %v; want neither", got, online.MayLackNetwork())
	}
}

// TestNetworkIsDeniedWithoutReports forbids the call seccomp, as a unit's filter may.
func TestNetworkIsDeniedWithoutReports(t *testing.T) {
	skipUnlessOfflineWorks(t)
	runtime.LockOSThread() // the thread exits with the test
	forbid := programOf(append(append(load(numberOffset), ifEqual(unix.SYS_SECCOMP, decide(unknownCall))...), decide(allowCall)...))
	testkit.Check(t, unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0))
	if _, _, errno := unix.Syscall(unix.SYS_PRCTL, unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER, uintptr(unsafe.Pointer(forbid))); errno != 0 {
		t.Fatal(errno)
	}

	v := NewOfflineView(nil, nil, nil)
	if got := attempt(t, v, "tcp"); got != unix.EAFNOSUPPORT.Error() || !v.MayLackNetwork() {
		t.Errorf("error = %s and MayLackNetwork = %v, want EAFNOSUPPORT and true", got, v.MayLackNetwork())
	}
}

func TestListenerIsClosedAfterTheProgram(t *testing.T) {
	skipUnlessOfflineWorks(t)
	attempt(t, NewOfflineView(nil, nil, nil), "tcp")
	testkit.Until(t, "no listener is open", func() bool {
		for _, fd := range testkit.Must(filepath.Glob("/proc/self/fd/*")) {
			if target, _ := os.Readlink(fd); strings.Contains(target, "seccomp") {
				return false
			}
		}
		return true
	})
}

func TestResolversAreHidden(t *testing.T) {
	skipUnlessOfflineWorks(t)
	WithEachVersion(t, testResolversAreHidden)
}

func testResolversAreHidden(t *testing.T) {
	dir := testkit.SocketDir(t)
	dirs, file := resolverDirs, nameServiceFile
	defer func() { resolverDirs, nameServiceFile = dirs, file }()
	resolverDirs = []string{dir + "/resolve"}
	nameServiceFile = testkit.WriteFile(t, dir+"/etc/nsswitch.conf", "hosts: files dns\n", 0o644)

	early := NewOfflineView(nil, nil, nil)
	if early.Exposes(nil) {
		t.Error("a View is outdated although the machine has no resolver")
	}

	testkit.WriteFile(t, nameServiceFile, "hosts: files resolve [!UNAVAIL=return] dns\n", 0o644)
	for _, name := range []string{"resolve", "database"} {
		testkit.Check(t, os.Mkdir(filepath.Join(dir, name), 0o700))
		defer testkit.Must(net.Listen("unix", filepath.Join(dir, name, "s"))).Close()
	}
	if !early.Exposes(nil) {
		t.Error("a View is not outdated by a new resolver")
	}

	connect := func(name string) string {
		return fmt.Sprintf("%s=%s/s %s", socketVariable, name, testkit.Must(os.Executable()))
	}
	resolve := "cat etc/nsswitch.conf; " + connect("resolve") // as the C library does
	offline := NewOfflineView(nil, nil, nil)
	if succeeds(t, offline, dir, resolve) {
		t.Error("an offline program reaches the resolver")
	}
	if !succeeds(t, offline, dir, connect("database")) {
		t.Error("an offline program cannot use another Unix socket")
	}
	if !succeeds(t, NewView(nil, nil, nil), dir, resolve) {
		t.Error("a program with the network cannot reach the resolver")
	}
}

// TestCLibraryAsksNoNscd runs itself in a namespace, where a listener of its own has the place of nscd.
func TestCLibraryAsksNoNscd(t *testing.T) {
	skipUnlessOfflineWorks(t)
	const inside = "ONELEASE_CHILD_NAMESPACE"
	if os.Getenv(inside) != "" {
		testCLibraryAsksNoNscd(t)
		return
	}

	const setUp = "mount -t tmpfs none /run; mkdir /run/nscd; test -d /var/run/nscd; getent --version | grep -q 'GLIBC\\|GNU'; "
	inNamespace := func(command string) *exec.Cmd {
		return exec.Command("unshare", "--map-root-user", "--mount", "--net", "sh", "-ec", setUp+command, testkit.Must(os.Executable()))
	}
	if inNamespace("true").Run() != nil {
		t.Skip("needs namespaces and the GNU C library")
	}
	if output, err := inNamespace(inside + `=1 "$0" -test.run '^TestCLibraryAsksNoNscd$'`).CombinedOutput(); err != nil {
		t.Errorf("in the namespace: %v\n%s", err, output)
	}
}

func testCLibraryAsksNoNscd(t *testing.T) {
	const name = "bait.invalid"
	var queries atomic.Int32
	nscd := testkit.Must(net.Listen("unix", "/run/nscd/socket"))
	defer nscd.Close()
	go func() {
		for conn, err := nscd.Accept(); err == nil; conn, err = nscd.Accept() {
			request := make([]byte, 200)
			if n, _ := conn.Read(request); strings.Contains(string(request[:n]), name) {
				queries.Add(1)
			}
			conn.Close()
		}
	}()

	lookUp := fmt.Sprintf("getent hosts %s || getent ahosts %[1]s", name)
	WithEachVersion(t, func(t *testing.T) {
		succeeds(t, NewOfflineView(nil, nil, nil), "/", lookUp)
		if got := queries.Load(); got != 0 {
			t.Errorf("queries of an offline program = %d, want none", got)
		}
	})

	succeeds(t, NewView(nil, nil, nil), "/", lookUp)
	if queries.Load() == 0 {
		t.Error("a program with the network has not asked nscd either")
	}
}

func FuzzNamesResolver(f *testing.F) {
	for text, want := range map[string]bool{
		"": false,
		"hosts: files dns myhostname # resolve\n":        false,
		"passwd: sss\nhosts:files [NOTFOUND=return] dns": false,
		"#hosts: resolve": false,
		"hosts: files mdns4_minimal [NOTFOUND=return] dns\n": true,
		" hosts :\tresolve[!UNAVAIL=return]":                 true,
	} {
		if got := namesResolver(text); got != want {
			f.Errorf("namesResolver(%q) = %v, want %v", text, got, want)
		}
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if !namesResolver(text + "\nhosts: resolve") {
			t.Errorf("the text %q hides a later resolver", text)
		}
	})
}
