package docs

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/testkit/panictest"
)

// envPage is the environment variable that makes the test binary run one page inside that page's
// namespaces.
const envPage = "ONELEASE_CHILD_PAGE"

// envProgram is the environment variable that lists the directories of onelease and i2pd, in the
// same format as PATH.
const envProgram = "ONELEASE_CHILD_PROGRAM"

// envUser is the environment variable that makes the test binary run its page as an ordinary user. Its value is the
// directory of which that user gets a copy, and in which the page is.
const envUser = "ONELEASE_CHILD_USER"

func TestMain(m *testing.M) {
	page := os.Getenv(envPage)
	if page == "" {
		flag.Parse()
		if err := flag.Set("test.parallel", "8"); err != nil { // pages spend most of their time waiting
			panic(err)
		}
		os.Exit(panictest.Run(m))
	}
	if err := runInSandbox(page); err != nil {
		fmt.Println("FAIL:", err)
		os.Exit(1)
	}
}

// runInside re-executes this binary as PID 1 of new namespaces, so that every process it starts
// exits with it. Its temporary files are created in dir.
func runInside(ctx context.Context, page, program, dir string, env ...string) (output []byte, err error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	// Pdeathsig is tied to the thread that starts the child, so this thread must not exit.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	child := exec.CommandContext(ctx, self, "-test.run", "^$")
	child.Env = append(os.Environ(), envPage+"="+page, envProgram+"="+program, "TMPDIR="+dir)
	child.Env = append(child.Env, env...)
	child.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:   syscall.CLONE_NEWNET | syscall.CLONE_NEWPID,
		Unshareflags: syscall.CLONE_NEWNS, // Go then also makes the mounts private
		Pdeathsig:    syscall.SIGKILL,
	}
	return child.CombinedOutput()
}

// noPage is a page name that sets up the sandbox and runs nothing in it.
const noPage = "none"

// checkNamespaces returns an error if namespaces are unavailable.
func checkNamespaces(ctx context.Context, dir string) error {
	if os.Geteuid() != 0 {
		return errors.New("namespaces need root")
	}
	if out, err := runInside(ctx, noPage, "", dir); err != nil {
		return fmt.Errorf("cannot create namespaces: %w: %s (in Docker: --cap-add SYS_ADMIN)", err, out)
	}
	return nil
}

// runInSandbox sets up the sandbox and runs the page in it.
func runInSandbox(page string) error {
	if os.Geteuid() != 0 { // becomeUser has started this process
		return runSteps(".", page)
	}
	if err := setUpSandbox(); err != nil || page == noPage {
		return err
	}
	root, err := filepath.Abs("../..")
	if err != nil {
		return err
	}
	if dir := os.Getenv(envUser); dir != "" {
		return becomeUser(filepath.Join(root, "test/asuser.sh"), dir)
	}
	if err := overlay(root); err != nil {
		return err
	}
	return runSteps(root, page)
}

// becomeUser replaces this process by one of an ordinary user, who has a copy of dir and of the program.
func becomeUser(script, dir string) error {
	self, err := os.Executable()
	if err = errors.Join(err, os.Chdir(dir)); err != nil {
		return err
	}
	args := []string{script, "--with", self, "--with", os.Getenv(envProgram), filepath.Base(self), "-test.run", "^$"}
	os.Unsetenv(envProgram) // the copy is in the user's PATH
	return syscall.Exec(script, args, os.Environ())
}

// runSteps runs a page of the repository at root.
func runSteps(root, page string) error {
	text, err := os.ReadFile(filepath.Join(root, page))
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), pageTimeout())
	defer cancel()
	runner := Runner{
		Dir:  root,
		Env:  append([]string{"PATH=" + strings.TrimPrefix(os.Getenv(envProgram)+":"+os.Getenv("PATH"), ":")}, programs.Env...),
		Plan: planOf(page),
		Long: long, Limit: commandTimeout(),
		Log: func(format string, args ...any) { fmt.Printf(format+"\n", args...) },
	}
	steps := Steps(string(text))
	if e, ok := examples[page]; ok {
		runner.Plan, runner.Keys = e.Plan, e.keys
		steps = e.steps(string(text))
	}
	if err := runner.Run(ctx, steps); err != nil {
		return err
	}
	began := time.Now()
	err = runner.Stop("") // long-running commands must also exit cleanly
	runner.log("%5.1f s  until all processes exited", time.Since(began).Seconds())
	return err
}

// commandTimeout returns the time limit for one command of a page.
func commandTimeout() time.Duration {
	if long {
		return 5 * time.Minute
	}
	return 3 * time.Minute
}

// setUpSandbox configures a loopback interface with the addresses that pages use, and overlays
// system directories so that writes to them are discarded afterwards.
func setUpSandbox() error {
	if err := unix.Mount("proc", "/proc", "proc", 0, ""); err != nil {
		return fmt.Errorf("mount /proc inside the new namespaces: %w", err)
	}
	for _, args := range [][]string{{"link", "set", "lo", "up"}, {"address", "add", "10.0.0.1/24", "dev", "lo"}} {
		if out, err := exec.Command("ip", args...).CombinedOutput(); err != nil {
			return fmt.Errorf("ip %v: %w: %s (ip is in Debian's iproute2 package)", args, err, out)
		}
	}
	for _, dir := range []string{"/etc", "/var/lib", "/srv", "/run"} {
		if err := overlay(dir); err != nil {
			return err
		}
	}
	return nil
}

// overlay redirects writes to dir into memory.
func overlay(dir string) error {
	top, err := os.MkdirTemp("", "overlay-")
	if err != nil {
		return err
	}
	if err := unix.Mount("tmpfs", top, "tmpfs", 0, "mode=755"); err != nil {
		return fmt.Errorf("mount %s: %w", top, err)
	}
	upper, work := filepath.Join(top, "upper"), filepath.Join(top, "work")
	if err := errors.Join(os.Mkdir(upper, 0o755), os.Mkdir(work, 0o755)); err != nil {
		return err
	}
	if err := unix.Mount("overlay", dir, "overlay", 0, "lowerdir="+dir+",upperdir="+upper+",workdir="+work); err != nil {
		return fmt.Errorf("mount an overlay on %s: %w", dir, err)
	}
	return nil
}
