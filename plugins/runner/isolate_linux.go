package runner

import (
	"os/exec"
	"syscall"
)

// isolate makes the kernel send SIGTERM to cmd if the runner dies, and may give it a process group of its own.
func isolate(cmd *exec.Cmd, hasOwnGroup bool) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: hasOwnGroup, Pdeathsig: syscall.SIGTERM}
}
