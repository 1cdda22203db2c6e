package plugin

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/onelease/onelease/internal/retry"
)

// A plugin may have TCP or UDP ports of its own, for metrics or for its peers. Two processes can overlap if those are
// random, or shared with SO_REUSEPORT, and only a try shows that. A new process that cannot bind may exit, or go on
// without the port. In both cases it is started again, alone.

// errNoOverlap marks a failure that the old instance's own ports may have caused.
var errNoOverlap = errors.New("the old process has TCP or UDP ports of its own")

// boundStates has the state of a socket that waits for anybody, by its table in proc_pid_net(5).
var boundStates = map[string]string{"tcp": "0A", "tcp6": "0A", "udp": "07", "udp6": "07"}

// The columns of those tables.
const (
	stateColumn = 3
	inodeColumn = 9
)

// ownPorts returns an ID for each such socket of an instance's processes.
func (i *instance) ownPorts() (sockets []string) {
	pid := strconv.Itoa(i.pid())
	isOpen := map[string]bool{}
	for _, path := range i.descriptors("fd") {
		target, _ := os.Readlink(path) // the descriptor may have been closed
		isOpen[target] = true
	}

	for table, state := range boundStates {
		content, _ := os.ReadFile("/proc/" + pid + "/net/" + table) // the kernel may lack IPv6
		for line := range strings.Lines(string(content)) {
			columns := strings.Fields(line)
			if len(columns) <= inodeColumn || columns[stateColumn] != state {
				continue
			}
			if socket := "socket:[" + columns[inodeColumn] + "]"; isOpen[socket] {
				sockets = append(sockets, socket)
			}
		}
	}
	return sockets
}

// heldPorts returns the number of ownPorts that the old instance has had throughout the attempt.
func (a attempt) heldPorts() int {
	if a.alone || len(a.ownPorts) == 0 {
		return 0
	}
	isNew := func(socket string) bool { return !slices.Contains(a.ownPorts, socket) }
	return len(slices.DeleteFunc(a.old.ownPorts(), isNew))
}

// ownPortsInterval is how often a new instance's sockets are counted.
const ownPortsInterval = 100 * time.Millisecond

// awaitOwnPorts waits until a new instance has as many ownPorts as the one beside it.
func (s *Supervisor) awaitOwnPorts(ctx context.Context, i *instance, a attempt) error {
	deadline := time.Now().Add(s.timing.portGrace)
	for {
		wanted := a.heldPorts()
		if wanted == 0 || len(i.ownPorts()) >= wanted {
			return nil
		}
		if err := i.Exited(); err != nil {
			return err
		}
		if time.Now().After(deadline) {
			return errors.New("new process has fewer TCP or UDP ports than the old one")
		}
		if !retry.Sleep(ctx, ownPortsInterval) {
			return context.Cause(ctx)
		}
	}
}

// blameOwnPorts adds errNoOverlap to the failure of a start, if that applies. err may be nil.
func (a attempt) blameOwnPorts(ctx context.Context, err error) error {
	if err == nil || ctx.Err() != nil || errors.Is(err, ErrSettings) || a.heldPorts() == 0 {
		return err
	}
	return fmt.Errorf("%w: %w", errNoOverlap, err)
}
