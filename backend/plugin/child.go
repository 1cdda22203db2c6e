package plugin

import (
	"context"
	"fmt"
	"log/slog"
	"os/exec"
	"runtime"
	"time"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/internal/family"
)

// A child is a program with all the processes that it starts. Those are stopped when it exits.
type child struct {
	cmd   *exec.Cmd
	start func() error // starts cmd
	log   *slog.Logger
	// family has its Group once the program has started.
	family family.Family
	limits family.Limits
	// grace is how long the other processes may run after the program's exit.
	grace time.Duration
	// mark, if set, is where the family is recorded.
	mark  *plugindata.Mark
	store *plugindata.Store

	// killed is canceled once the processes get no more time.
	killed context.Context
	kill   context.CancelFunc
	gone   chan struct{} // closed when all have exited
}

// newChild prepares a child of an instance.
func (i *instance) newChild(cmd *exec.Cmd, start func() error, f family.Family) *child {
	c := &child{cmd: cmd, start: start, log: i.log, family: f, store: i.s.store, grace: i.s.timing.saveGrace, gone: make(chan struct{})}
	c.killed, c.kill = context.WithCancel(context.Background())
	return c
}

// run starts the program.
func (c *child) run() error {
	started := make(chan error)
	go c.startAndWait(started)
	return <-started
}

// startAndWait locks the OS thread, because the kernel signals the program when the thread that started it exits, not
// the process (prctl(2), PR_SET_PDEATHSIG).
func (c *child) startAndWait(started chan<- error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	defer close(c.gone)

	if err := c.start(); err != nil {
		started <- err
		return
	}
	defer c.cmd.Wait() // until then no other process gets its ID, which is also that of its group

	pid := c.cmd.Process.Pid
	if err := c.family.Adopt(pid, c.limits); err != nil {
		c.family.Kill()
		started <- fmt.Errorf("set resource limits: %w", err)
		return
	}
	defer c.store.AddWriters(c.family)()
	_ = preferForOOMKill(pid) // otherwise the kernel chooses by size alone
	if c.mark != nil {
		_ = c.mark.SetFamily(c.family) // a full disk must not prevent the start
	}
	started <- nil

	ignoreKill := context.AfterFunc(c.killed, c.killProgram)
	awaitExit(pid)
	ignoreKill()
	c.stopOthers()
}

// stopOthers ends the processes that have outlived the program.
func (c *child) stopOthers() {
	ctx, cancel := context.WithTimeout(c.killed, c.grace)
	defer cancel()

	if ctx.Err() == nil && c.family.Stop(ctx, 0) {
		return
	}
	if c.killed.Err() == nil {
		c.log.Warn("killing the processes that the plugin has left", "pids", c.family.Members(), "limit", c.grace)
	}
	c.family.Kill()
}

// killProgram kills the program, but leaves the other processes their time.
func (c *child) killProgram() {
	_ = c.cmd.Process.Kill() // it may have exited
}

func (c *child) pid() int { return c.cmd.Process.Pid }
