//go:build !linux

package docs

import (
	"errors"
	"os/exec"
)

type terminal struct{}

func attachTerminal(_ *exec.Cmd, lines []string) (*terminal, error) {
	if len(lines) > 0 {
		return nil, errors.New("pseudoterminals are supported only on Linux")
	}
	return nil, nil
}

func (*terminal) close() {}
