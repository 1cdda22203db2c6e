package family

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Freeze stops all members of some families with SIGSTOP, so that their files are as kill -9 would leave them. When it
// returns, each of their threads has finished its system call. It waits for that until ctx ends, and after an error nothing
// stays stopped. If the caller dies meanwhile, they do.
//
// Parents stop first and continue last, so they never see a stopped child, and a vfork can finish. thaw may be called more
// than once. It leaves alone what something else had stopped before.
func Freeze(ctx context.Context, families ...Family) (thaw func(), err error) {
	f := &freezer{ctx: ctx, seen: map[int]bool{}}
	thaw = sync.OnceFunc(f.thaw)

	// A process may fork and exit during a scan, so only two scans without news are complete.
	for calm := 0; calm < 2; calm++ {
		for _, pid := range nextToStop(f.unseen(families), 0) {
			calm = -1
			if err := f.stop(pid); err != nil {
				thaw()
				return nil, fmt.Errorf("freeze process %d: %w", pid, err)
			}
		}
	}
	return thaw, nil
}

type freezer struct {
	ctx     context.Context
	seen    map[int]bool
	stopped []*os.Process // parents first
}

func (f *freezer) unseen(families []Family) (pids []int) {
	for _, family := range families {
		pids = append(pids, family.scan()...)
	}
	return slices.DeleteFunc(pids, func(pid int) bool { return f.seen[pid] })
}

const (
	firstPollDelay = 20 * time.Microsecond
	maxPollDelay   = 5 * time.Millisecond
)

func (f *freezer) stop(pid int) error {
	f.seen[pid] = true
	if hasStopped(pid) {
		return nil
	}
	process, err := os.FindProcess(pid) // its handle outlasts a reuse of the ID
	if err != nil {
		return err
	}
	f.stopped = append(f.stopped, process)
	if err := process.Signal(syscall.SIGSTOP); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}

	for delay := firstPollDelay; !hasStopped(pid); delay = min(2*delay, maxPollDelay) {
		if err := context.Cause(f.ctx); err != nil {
			return err
		}
		pause := unix.NsecToTimespec(int64(delay))
		_ = unix.Nanosleep(&pause, nil) // Go's timers would take a millisecond; a signal only shortens it
	}
	return nil
}

func (f *freezer) thaw() {
	for _, process := range slices.Backward(f.stopped) {
		_ = process.Signal(syscall.SIGCONT) // it may have been killed
		_ = process.Release()
	}
}

// Thaw continues the members that an earlier process has left frozen.
func (f Family) Thaw() {
	for _, pid := range f.Members() {
		f.signal(pid, syscall.SIGCONT)
	}
}

// hasStopped reports whether no thread of a process can run.
func hasStopped(pid int) bool {
	dir := "/proc/" + strconv.Itoa(pid) + "/task/"
	threads, err := os.ReadDir(dir)
	if err != nil {
		return errors.Is(err, os.ErrNotExist) || errors.Is(err, syscall.ESRCH)
	}
	return !slices.ContainsFunc(threads, func(thread os.DirEntry) bool {
		stat := readStat(dir + thread.Name() + "/stat") // one that is gone may have left a new thread behind
		return stat == nil || !strings.Contains("TtZX", stat[stateField])
	})
}
