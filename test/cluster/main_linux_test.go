package cluster_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/onelease/onelease/test/testkit/panictest"
)

// envInside marks the process that runs the tests inside the namespaces.
const envInside = "ONELEASE_CHILD_INSIDE"

// runTests re-executes this binary inside new namespaces. Package test/i2pd does the same, but its
// helper is specific to its routers. If namespaces are unavailable, the tests run in this process.
func runTests(m *testing.M) int {
	if os.Getenv(envInside) != "" {
		errNoNamespaces = setUpNamespaces()
		return panictest.Run(m)
	}
	if os.Geteuid() != 0 {
		errNoNamespaces = errors.New("network namespaces need root")
		return panictest.Run(m)
	}
	code, err := runInside()
	if err != nil {
		errNoNamespaces = err
		return panictest.Run(m)
	}
	return code
}

func runInside() (int, error) {
	dir, err := os.MkdirTemp("", "onelease-cluster-")
	if err != nil {
		return 0, err
	}
	defer os.RemoveAll(dir)
	self, err := os.Executable()
	if err != nil {
		return 0, err
	}
	child := exec.Command(self, os.Args[1:]...)
	child.Stdout, child.Stderr = os.Stdout, os.Stderr
	child.Env = append(os.Environ(), envInside+"=1", "TMPDIR="+dir)
	child.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:   syscall.CLONE_NEWNET | syscall.CLONE_NEWPID,
		Unshareflags: syscall.CLONE_NEWNS, // Go then also makes the mounts private
		Pdeathsig:    syscall.SIGKILL,     // tied to the parent thread, which is the main thread; see init
	}
	if err := child.Start(); err != nil {
		return 0, fmt.Errorf("no network namespaces: %w (in Docker: --cap-add SYS_ADMIN)", err)
	}
	signals := make(chan os.Signal, 4)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT)
	defer signal.Stop(signals)
	go func() {
		for s := range signals {
			_ = child.Process.Signal(s) // the child may have exited already
		}
	}()
	var exit *exec.ExitError
	if err := child.Wait(); err != nil && !errors.As(err, &exit) {
		return 1, nil
	}
	return max(child.ProcessState.ExitCode(), -1) & 0xff, nil
}

// The main thread represents the process in /proc, and tests change the namespaces of threads.
// Locking it to the main goroutine keeps it in its original namespace.
func init() { runtime.LockOSThread() }

// setUpNamespaces completes the setup from inside the namespaces. It mounts a new /proc, brings up
// lo, and enables forwarding between the balancers' networks.
func setUpNamespaces() error {
	if err := unix.Mount("proc", "/proc", "proc", 0, ""); err != nil {
		return fmt.Errorf("mount /proc inside the new namespaces: %w", err)
	}
	if err := ip("link", "set", "lo", "up"); err != nil {
		return err
	}
	if err := os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0); err != nil {
		return err
	}
	return deferLocalRule()
}

// deferLocalRule lowers the priority of the routing rule for local addresses, so that the test's
// rules take precedence.
func deferLocalRule() error {
	return errors.Join(ip("rule", "add", "pref", "1000", "lookup", "local"), ip("rule", "del", "pref", "0"))
}

// ip runs iproute2's ip.
func ip(args ...string) error {
	out, err := exec.Command("ip", args...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("ip %v: %w: %s (ip is in Debian's iproute2 package)", args, err, out)
	}
	return nil
}
