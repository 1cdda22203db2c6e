package plugin

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"syscall"

	"github.com/onelease/onelease/internal/command"
	"github.com/onelease/onelease/internal/family"
)

// A tool is an operator's command on a plugin's live data. It belongs to the instance beside which it runs: that counts
// as exited only once its tools have, so no copy, move or successor meets one.

var errToolStopped = errors.New("the command was ended, since the plugin has stopped")

// StartTool runs a program with the variables, limits and confinement of the running process, in its state directory.
// It gets SIGTERM when ctx is canceled, or the process stops. wait returns its exit code, or 128 plus the number
// of the signal that terminated it. Only the site's judge can reach this method.
func (s servingInstance) StartTool(ctx context.Context, args []string, stdio [3]*os.File) (wait func() (code int, err error), err error) {
	i := s.running()
	if i == nil || !i.beginTool() {
		return nil, fmt.Errorf("%w: see onelease status", errNoProcess)
	}

	c, err := i.startTool(args, stdio)
	if err != nil {
		i.tools.Done()
		return nil, err
	}
	i.log.Info("command started beside the plugin", "pid", c.pid()) // its arguments may have a password

	wasStopped := make(chan bool, 1)
	go func() {
		defer i.tools.Done()
		wasStopped <- i.superviseTool(ctx, c)
	}()

	return func() (int, error) {
		if <-wasStopped {
			return exitCodeOf(c.cmd.ProcessState), errToolStopped
		}
		return exitCodeOf(c.cmd.ProcessState), i.gate.await()
	}, nil
}

// beginTool adds to i.tools, unless the instance is stopping.
func (i *instance) beginTool() bool {
	i.mu.Lock()
	defer i.mu.Unlock()

	if i.stopping.Err() != nil {
		return false
	}
	i.tools.Add(1)
	return true
}

// stopTools begins to stop the instance's tools, and refuses further ones.
func (i *instance) stopTools() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.beginStop()
}

func (i *instance) startTool(args []string, stdio [3]*os.File) (*child, error) {
	path, args, err := i.resolveTool(args)
	if err != nil {
		return nil, err
	}

	f := family.New()
	cmd := f.Command(i.spec.processLimits(), path, args)
	cmd.Dir = i.s.store.Data()
	cmd.Env = slices.Clone(i.env)
	cmd.Stdin = stdio[0]
	cmd.Stdout = stdio[1]
	cmd.Stderr = stdio[2]
	isolateTool(cmd)

	c := i.newChild(cmd, i.starter(cmd), f)
	if dir := i.survivalDir(); dir != nil {
		c.mark, err = dir.NewMark()
		if err != nil {
			return nil, err
		}
		cmd.ExtraFiles = []*os.File{c.mark.File}
	}

	if err := c.run(); err != nil {
		c.mark.Remove()
		return nil, err
	}
	return c, nil
}

// resolveTool returns the path of a tool, and its arguments without variables.
func (i *instance) resolveTool(args []string) (path string, expanded []string, err error) {
	setting := i.setting
	if setting == nil {
		setting = &command.Setting{Variables: command.Variables{command.StateDirectory: i.s.store.Data()}, Env: i.env}
	}
	return setting.Resolve(args)
}

// superviseTool waits until a tool has exited, and reports whether it was terminated because the instance stopped.
func (i *instance) superviseTool(ctx context.Context, c *child) (wasStopped bool) {
	defer c.mark.Remove()

	select {
	case <-c.gone:
		return false
	case <-ctx.Done():
	case <-i.stopping.Done():
		wasStopped = true
	}

	grace, cancel := context.WithTimeout(context.Background(), c.grace)
	defer cancel()
	family.Family{Mark: c.family.Mark}.Stop(grace, c.pid()) // the group's ID is valid only until the program has been waited for

	c.kill()
	<-c.gone
	return wasStopped
}

func exitCodeOf(state *os.ProcessState) int {
	const signalBase = 128
	if status := state.Sys().(syscall.WaitStatus); status.Signaled() {
		return signalBase + int(status.Signal())
	}
	return state.ExitCode()
}

// starter returns the function that starts cmd in the instance's confinement.
func (i *instance) starter(cmd *exec.Cmd) func() error {
	view := i.confinement.Load().view
	if view == nil {
		return cmd.Start
	}
	return func() error { return view.Start(cmd) }
}
