package freeze

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Families stops some processes, their descendants, and the orphans in the sessions that they lead. When it returns, each
// of their threads has finished its system call. It waits for that until ctx ends, and after an error nothing stays stopped.
//
// Parents stop first and continue last, so they never see a stopped child, and a vfork can finish. thaw may be called more
// than once. It leaves alone what something else had stopped before.
func Families(ctx context.Context, pids ...int) (thaw func(), err error) {
	f := &freezer{ctx: ctx, seen: map[int]bool{}}
	thaw = sync.OnceFunc(f.thaw)

	// A process that exits meanwhile passes its children on, so only a pass without news is complete.
	for known := -1; known < len(f.seen); {
		known = len(f.seen)
		if err := f.pass(pids); err != nil {
			thaw()
			return nil, err
		}
	}
	return thaw, nil
}

type freezer struct {
	ctx     context.Context
	seen    map[int]bool
	stopped []*os.Process // parents first
}

func (f *freezer) pass(leaders []int) error {
	for _, pid := range leaders {
		if err := f.stopFamily(pid); err != nil {
			return err
		}
	}

	members, err := sessionMembers(leaders)
	if err != nil {
		return err
	}
	for _, pid := range members {
		if f.seen[pid] || f.hasRunningParent(pid, members) {
			continue
		}
		if err := f.stopFamily(pid); err != nil {
			return err
		}
	}
	return nil
}

func (f *freezer) hasRunningParent(pid int, members []int) bool {
	_, parent, err := readStat(procDir(pid))
	return err == nil && !f.seen[parent] && slices.Contains(members, parent)
}

func (f *freezer) stopFamily(pid int) error {
	if !f.seen[pid] {
		f.seen[pid] = true
		if err := f.stop(pid); err != nil {
			return fmt.Errorf("freeze process %d: %w", pid, err)
		}
	}

	children, err := childrenOf(pid)
	if err != nil {
		return err
	}
	for _, child := range children {
		if err := f.stopFamily(child); err != nil {
			return err
		}
	}
	return nil
}

const (
	firstPollDelay = 20 * time.Microsecond
	maxPollDelay   = 5 * time.Millisecond
)

func (f *freezer) stop(pid int) error {
	if pid <= 0 { // kill would take it for a group
		return fs.ErrInvalid
	}
	if isStill, err := hasStopped(pid); isStill || err != nil {
		return err
	}

	process, err := os.FindProcess(pid) // its handle outlasts a reuse of the ID
	if err != nil {
		return err
	}
	f.stopped = append(f.stopped, process)
	if err := process.Signal(syscall.SIGSTOP); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}

	for delay := firstPollDelay; ; delay = min(2*delay, maxPollDelay) {
		if isStill, err := hasStopped(pid); isStill || err != nil {
			return err
		}
		if err := context.Cause(f.ctx); err != nil {
			return err
		}
		pause := unix.NsecToTimespec(int64(delay))
		_ = unix.Nanosleep(&pause, nil) // Go's timers would take a millisecond; a signal only shortens it
	}
}

func (f *freezer) thaw() {
	for _, process := range slices.Backward(f.stopped) {
		_ = process.Signal(syscall.SIGCONT) // it may have been killed
		_ = process.Release()
	}
}

func procDir(pid int) string { return "/proc/" + strconv.Itoa(pid) }

func isGone(err error) bool { return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ESRCH) }

func readNames(dir string) ([]string, error) {
	f, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return f.Readdirnames(0)
}

// threadsOf returns the directories of a process's threads, or none if it is gone.
func threadsOf(pid int) ([]string, error) {
	dir := procDir(pid) + "/task/"
	threads, err := readNames(dir)
	if isGone(err) {
		return nil, nil
	}
	for i, id := range threads {
		threads[i] = dir + id
	}
	return threads, err
}

// readStat returns the state and the parent of a process or thread. See proc_pid_stat(5).
func readStat(dir string) (state byte, parent int, err error) {
	stat, err := os.ReadFile(dir + "/stat")
	if err != nil {
		return 0, 0, err
	}

	fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
	if len(fields) < 2 {
		return 0, 0, syscall.ESRCH
	}
	parent, err = strconv.Atoi(string(fields[1]))
	return fields[0][0], parent, err
}

// hasStopped reports whether no thread of a process can run.
func hasStopped(pid int) (bool, error) {
	threads, err := threadsOf(pid)
	if err != nil {
		return false, err
	}

	for _, thread := range threads {
		state, _, err := readStat(thread)
		if isGone(err) { // it may have left a new thread behind
			return false, nil
		}
		if err != nil || !strings.ContainsRune("TtZX", rune(state)) {
			return false, err
		}
	}
	return true, nil
}

// childrenOf is complete only for a process that has stopped.
func childrenOf(pid int) (children []int, err error) {
	threads, err := threadsOf(pid)
	if err != nil {
		return nil, err
	}

	for _, thread := range threads {
		list, err := os.ReadFile(thread + "/children")
		if err != nil && !isGone(err) {
			return nil, err
		}
		children = append(children, numbersIn(strings.Fields(string(list)))...)
	}
	return children, nil
}

// sessionMembers returns the processes in the sessions of some leaders.
func sessionMembers(leaders []int) ([]int, error) {
	names, err := readNames("/proc")
	isOutside := func(pid int) bool {
		session, err := unix.Getsid(pid)
		return err != nil || !slices.Contains(leaders, session)
	}
	return slices.DeleteFunc(numbersIn(names), isOutside), err
}

func numbersIn(words []string) (numbers []int) {
	for _, word := range words {
		if n, err := strconv.Atoi(word); err == nil {
			numbers = append(numbers, n)
		}
	}
	return numbers
}
