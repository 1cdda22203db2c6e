package i2pd

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/test/testkit/panictest"
)

// envInside marks the process that Main started inside the namespaces.
const envInside = "ONELEASE_CHILD_INSIDE"

// exitTimeout is how long the inner test binary may take to exit after a signal before it is
// killed. SIGQUIT makes it print its goroutines.
const exitTimeout = 5 * time.Second

// Main runs a package's tests from its TestMain, and returns the exit code. If tests with real
// routers are enabled, they run in an isolated network namespace; otherwise they run in this
// process. If no namespace can be created, they also run in this process, and Require reports the
// reason.
func Main(m *testing.M) int {
	switch {
	case os.Getenv(envInside) != "":
		setup = enter()
		return panictest.Run(m)
	case !enabled():
		return panictest.Run(m)
	}
	code, err := runInside()
	if err != nil {
		setup = err
		return panictest.Run(m)
	}
	return code
}

// runInside runs this binary again with the same arguments inside new namespaces, and
// returns its exit code, or an error if it could not be started.
func runInside() (int, error) {
	removeStaleRunDirs(os.TempDir())
	dir, err := newRunDir()
	if err != nil {
		return 0, err
	}
	// Pdeathsig is tied to the thread that starts the child, so this thread must stay alive.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	signals := make(chan os.Signal, 4)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT)
	defer signal.Stop(signals)
	child, err := startInside(dir.path)
	if err != nil {
		dir.remove()
		return 0, err
	}
	done := make(chan struct{})
	go forwardSignals(signals, child.Process, done)
	err = child.Wait()
	close(done)
	dir.remove() // before any output, because writing to a closed pipe kills this process
	return exitCode(err)
}

func startInside(dir string) (*exec.Cmd, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("find the test binary: %w", err)
	}
	child := exec.Command(self, os.Args[1:]...)
	child.Stdin, child.Stdout, child.Stderr = os.Stdin, os.Stdout, os.Stderr
	child.Env = append(os.Environ(), envInside+"=1", "TMPDIR="+dir)
	child.SysProcAttr = namespaces()
	if err := child.Start(); err != nil {
		return nil, fmt.Errorf("cannot create an isolated network namespace: %w: run as root (in Docker: --cap-add SYS_ADMIN), "+
			"or let users create namespaces (sysctl kernel.apparmor_restrict_unprivileged_userns=0 on Ubuntu)", err)
	}
	return child, nil
}

// namespaces returns process attributes that create the namespaces and kill the child when its
// parent dies. For a user other than root, it adds a user namespace in which the process is root,
// which permits creating the others.
func namespaces() *syscall.SysProcAttr {
	attr := &syscall.SysProcAttr{
		Cloneflags:   syscall.CLONE_NEWNET | syscall.CLONE_NEWPID,
		Unshareflags: syscall.CLONE_NEWNS, // Go then also makes the mounts private
		Pdeathsig:    syscall.SIGKILL,
	}
	if uid := os.Geteuid(); uid != 0 {
		attr.Cloneflags |= syscall.CLONE_NEWUSER
		attr.UidMappings = []syscall.SysProcIDMap{{ContainerID: 0, HostID: uid, Size: 1}}
		attr.GidMappings = []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getegid(), Size: 1}}
	}
	return attr
}

// forwardSignals relays signals to the child until done is closed, and kills the child if it is
// still running exitTimeout after the first one. It also kills the child if this process's parent
// exits, because "go test" sends no signal when it is killed with SIGKILL.
func forwardSignals(signals <-chan os.Signal, child *os.Process, done <-chan struct{}) {
	var kill <-chan time.Time
	parent := os.Getppid()
	parentCheck := time.NewTicker(time.Second)
	defer parentCheck.Stop()
	for {
		select {
		case s := <-signals:
			_ = child.Signal(s) // the child may already have exited
			if kill == nil {
				kill = time.After(exitTimeout)
			}
		case <-parentCheck.C:
			if os.Getppid() != parent {
				_ = child.Kill()
			}
		case <-kill:
			_ = child.Kill()
		case <-done:
			return
		}
	}
}

func exitCode(err error) (int, error) {
	var exit *exec.ExitError
	switch {
	case err == nil:
		return 0, nil
	case !errors.As(err, &exit):
		return 0, fmt.Errorf("wait for the tests inside the namespace: %w", err)
	}
	if status, ok := exit.Sys().(syscall.WaitStatus); ok && status.Signaled() {
		fmt.Fprintln(os.Stderr, "tests inside the namespace:", exit)
		return 128 + int(status.Signal()), nil
	}
	return exit.ExitCode(), nil
}
