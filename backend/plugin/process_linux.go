package plugin

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// isolate puts cmd in a new process group, and has the kernel kill it when this process exits.
func isolate(cmd *exec.Cmd) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	return nil
}

// spareAtExit replaces the kill of isolate with SIGTERM.
func spareAtExit(cmd *exec.Cmd) { cmd.SysProcAttr.Pdeathsig = syscall.SIGTERM }

// setLimits sets the resource limits of a process.
func setLimits(pid int, l Limits) error {
	for _, r := range []struct {
		resource int
		value    uint64
	}{
		{unix.RLIMIT_DATA, uint64(l.MemoryMiB) << 20},
		{unix.RLIMIT_NOFILE, uint64(l.OpenFiles)},
		{unix.RLIMIT_NPROC, uint64(l.Processes)},
		{unix.RLIMIT_CORE, 0},
	} {
		if r.value == 0 && r.resource != unix.RLIMIT_CORE {
			continue
		}
		err := unix.Prlimit(pid, r.resource, &unix.Rlimit{Cur: r.value, Max: r.value}, nil)
		if errors.Is(err, unix.ESRCH) {
			return nil // the process has already exited, which is reported elsewhere
		}
		if err != nil {
			return err
		}
	}
	return nil
}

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

func killGroup(pid int) { unix.Kill(-pid, unix.SIGKILL) }

// cpuTime returns the processor time that a process and its descendants have used.
func cpuTime(pid int) (used time.Duration) {
	const tick = 10 * time.Millisecond // USER_HZ
	for _, member := range familyOf(strconv.Itoa(pid)) {
		stat, _ := os.ReadFile("/proc/" + member + "/stat") // the process may have exited
		fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
		if len(fields) < 15 {
			continue
		}
		for _, field := range fields[11:15] { // utime, stime, cutime and cstime in proc_pid_stat(5)
			ticks, _ := strconv.Atoi(field)
			used += time.Duration(ticks) * tick
		}
	}
	return used
}
