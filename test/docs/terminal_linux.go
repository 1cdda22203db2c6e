package docs

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// A terminal holds both ends of a command's pseudoterminal.
type terminal struct{ user, program *os.File }

// attachTerminal gives cmd a terminal in which lines have been typed ahead. It does nothing if
// there are no lines.
func attachTerminal(cmd *exec.Cmd, lines []string) (*terminal, error) {
	if len(lines) == 0 {
		return nil, nil
	}
	user, program, err := OpenTerminal()
	if err != nil {
		return nil, err
	}
	cmd.Stdin = program
	_, err = fmt.Fprintln(user, strings.Join(lines, "\n"))
	return &terminal{user, program}, err
}

// OpenTerminal returns both ends of a new pseudoterminal: the user's and the program's.
func OpenTerminal() (user, program *os.File, err error) {
	user, err = os.OpenFile("/dev/ptmx", os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		return nil, nil, fmt.Errorf("open pseudoterminal: %w", err)
	}
	err = unix.IoctlSetPointerInt(int(user.Fd()), unix.TIOCSPTLCK, 0)
	var n int
	if err == nil {
		n, err = unix.IoctlGetInt(int(user.Fd()), unix.TIOCGPTN)
	}
	if err == nil {
		program, err = os.OpenFile(fmt.Sprintf("/dev/pts/%d", n), os.O_RDWR|syscall.O_NOCTTY, 0)
	}
	if err != nil {
		user.Close()
		return nil, nil, fmt.Errorf("open pseudoterminal: %w", err)
	}
	return user, program, nil
}

func (t *terminal) close() {
	if t != nil {
		t.user.Close()
		t.program.Close()
	}
}
