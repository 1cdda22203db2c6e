package plugin

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// isolate puts cmd in a new process group, and has the kernel kill it when this process exits.
func isolate(cmd *exec.Cmd) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	return nil
}

// isolateTool gives cmd a session of its own, so that it can use a terminal without controlling it. It gets SIGTERM when
// this process exits.
func isolateTool(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGTERM}
}

// spareAtExit replaces the kill of isolate with SIGTERM.
func spareAtExit(cmd *exec.Cmd) { cmd.SysProcAttr.Pdeathsig = syscall.SIGTERM }

// oomHandicap is added to a plugin's oom_score_adj, in thousandths of the memory. The kernel then kills a
// plugin of many small processes before its host, but still a program that has taken far more before either.
const oomHandicap = 250

// preferForOOMKill makes the kernel kill a process, and those that it starts, before this one when the memory
// is exhausted. That needs no privilege, but a writable /proc.
func preferForOOMKill(pid int) error {
	text, err := os.ReadFile("/proc/self/oom_score_adj")
	if err != nil {
		return err
	}
	own, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil {
		return err
	}
	const highest = 1000
	return os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", pid), []byte(strconv.Itoa(min(own+oomHandicap, highest))), 0)
}

// awaitExit waits for a child to exit without reaping it, so that its PID stays reserved.
func awaitExit(pid int) {
	for {
		err := unix.Waitid(unix.P_PID, pid, nil, unix.WEXITED|unix.WNOWAIT, nil)
		if !errors.Is(err, unix.EINTR) {
			return
		}
	}
}
