package family

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"
)

// The exit codes of a POSIX shell.
const (
	exitNotExecutable = 126
	exitNotFound      = 127
)

func init() {
	if len(os.Args) < 4 || os.Args[0] != starterName {
		return
	}

	err := start(os.Args[1], os.Args[2], os.Args[3:])
	fmt.Fprintf(os.Stderr, "cannot execute %s: %v\n", os.Args[2], err)
	if errors.Is(err, fs.ErrNotExist) {
		os.Exit(exitNotFound)
	}
	os.Exit(exitNotExecutable)
}

// start replaces the process. It returns only an error.
func start(terms, path string, args []string) error {
	var f Family
	var l Limits
	if _, err := fmt.Sscan(terms, &f.Mark, &l.MemoryMiB, &l.OpenFiles, &l.Processes); err != nil {
		return err
	}

	env := os.Environ()
	if err := f.limit(0, l); err != nil {
		return fmt.Errorf("set resource limits: %w", err)
	}

	err := syscall.Exec(path, args, env)
	switch {
	case errors.Is(err, syscall.ENOEXEC):
		return fmt.Errorf("%w: it is neither a program for this machine nor a script with a #! line", err)
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("%w: the program or its interpreter is missing, or the script has Windows line endings", err)
	}
	return err
}
