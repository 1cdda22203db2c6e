package family

import (
	"fmt"
	"os/exec"
)

// Go runs no code between fork and exec, so the child first runs this program again, under the name starterName. Its
// arguments are the mark and the limits, the path, and the arguments of the program that it becomes.
const starterName = "onelease-start"

// Self is the path of the running program, even if an upgrade has replaced its file.
const Self = "/proc/self/exe"

// Command returns a command whose program is a member of f, and has the limits, from its first instruction. The
// arguments begin with the program's name. If that cannot be executed, the command exits with 126 or 127, like a shell.
func (f Family) Command(l Limits, path string, args []string) *exec.Cmd {
	terms := fmt.Sprint(f.Mark, l.MemoryMiB, l.OpenFiles, l.Processes)
	return &exec.Cmd{Path: Self, Args: append([]string{starterName, terms, path}, args...)}
}
