package tour

import (
	"bytes"
	"errors"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// checkPlugins returns the reason why no plugin can run from dir, or nil.
func checkPlugins(dir string) error {
	var stat unix.Statfs_t
	if unix.Statfs(dir, &stat) == nil && stat.Flags&unix.ST_NOEXEC != 0 {
		return errors.New("the temporary directories are mounted noexec")
	}
	return nil
}

// machineAttributes keeps the terminal's signals from a machine, and has the kernel kill it if the demo is killed.
func machineAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL}
}

// adoptOrphans makes this process the parent of the plugins of killed machines, and of the programs that those have
// started. The returned function kills them and waits for them. It must be called after all machines have exited.
func adoptOrphans() (killOrphans func()) {
	inherited := children()                                 // from a shell that has replaced itself with the demo
	_ = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) // without it, plugins still stop with their machine
	return func() {
		for killed := true; killed; {
			killed = false
			for _, pid := range children() {
				if !slices.Contains(inherited, pid) && unix.Kill(pid, unix.SIGKILL) == nil {
					_, _ = unix.Wait4(pid, nil, 0, nil) // after an interruption, the next round finds it again
					killed = true
				}
			}
		}
	}
}

// children returns the IDs of this process's children.
func children() (pids []int) {
	self := strconv.Itoa(os.Getpid())
	if inProc, _ := os.Readlink("/proc/self"); inProc != self {
		return nil // /proc has the IDs of another namespace
	}
	entries, _ := os.ReadDir("/proc")
	for _, entry := range entries {
		pid, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}
		stat, _ := os.ReadFile("/proc/" + entry.Name() + "/stat") // the process may have exited
		afterName := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
		if len(afterName) > 1 && afterName[1] == self {
			pids = append(pids, pid)
		}
	}
	return pids
}
