package family

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Own returns the Family that has adopted the calling process, given the Mark that it should have.
func Own(mark uint64) Family {
	f := Family{Group: os.Getpid()}
	if markOf(0) == mark {
		f.Mark = mark
	}
	return f
}

// Adopt makes a process that leads its process group the first member, and sets its limits. The process must not have
// started another one yet: see Command.
func (f *Family) Adopt(pid int, l Limits) error {
	f.Group = pid
	err := f.limit(pid, l)
	if errors.Is(err, unix.ESRCH) { // the caller learns of the exit anyway
		return nil
	}
	return err
}

// limit gives a process the mark and the limits. The ID 0 is the calling process.
func (f *Family) limit(pid int, l Limits) error {
	set := func(resource int, value uint64) error {
		return unix.Prlimit(pid, resource, &unix.Rlimit{Cur: value, Max: value}, nil)
	}

	isFree := markOf(pid) >= maxMark // otherwise it stays in the family that it has
	if f.Mark != 0 && isFree {
		if err := set(unix.RLIMIT_LOCKS, f.Mark); err != nil {
			return err
		}
	}
	if err := set(unix.RLIMIT_CORE, 0); err != nil {
		return err
	}

	for _, limit := range []struct {
		resource int
		value    uint64
	}{
		{unix.RLIMIT_NOFILE, uint64(l.OpenFiles)},
		{unix.RLIMIT_NPROC, uint64(l.Processes)},
		{unix.RLIMIT_DATA, uint64(l.MemoryMiB) << 20},
	} {
		if limit.value == 0 {
			continue
		}
		if err := set(limit.resource, limit.value); err != nil {
			return err
		}
	}
	return nil
}

// markOf returns 0 for another user's process, and for one that has exited.
func markOf(pid int) uint64 {
	var limit unix.Rlimit
	_ = unix.Prlimit(pid, unix.RLIMIT_LOCKS, nil, &limit)
	return limit.Max
}

func (f Family) has(pid int) bool {
	if f.Mark != 0 && markOf(pid) == f.Mark {
		return true
	}
	group, err := unix.Getpgid(pid)
	return err == nil && f.Group != 0 && group == f.Group
}

func (f Family) scan() (members []int) {
	proc, err := os.Open("/proc")
	if err != nil {
		return nil
	}
	defer proc.Close()

	names, _ := proc.Readdirnames(0) // processes come and go
	for _, name := range names {
		pid, err := strconv.Atoi(name)
		if err == nil && pid != os.Getpid() && f.has(pid) && isRunning(pid) {
			members = append(members, pid)
		}
	}
	return members
}

// signal sends a signal to a member, but not to another process that has got its ID.
func (f Family) signal(pid int, signal syscall.Signal) {
	process, err := os.FindProcess(pid)
	if err != nil {
		return
	}
	defer process.Release()

	if f.has(pid) {
		_ = process.Signal(signal) // it may just have exited
	}
}

// These are indexes in the result of statOf. See proc_pid_stat(5).
const (
	stateField   = 0
	parentField  = 1
	timesField   = 11 // utime, stime, cutime and cstime
	threadsField = 17
)

// statOf returns the fields that follow a process's name, or nil if it does not exist.
func statOf(pid int) []string { return readStat(fmt.Sprintf("/proc/%d/stat", pid)) }

func readStat(path string) []string {
	stat, _ := os.ReadFile(path)
	fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
	if len(fields) <= threadsField {
		return nil
	}
	return fields
}

// isRunning reports whether any thread of a process runs. The main thread may be a zombie before the others.
func isRunning(pid int) bool {
	stat := statOf(pid)
	return stat != nil && (stat[stateField] != "Z" || stat[threadsField] != "1")
}

func parentOf(pid int) (parent int) {
	if stat := statOf(pid); stat != nil {
		parent, _ = strconv.Atoi(stat[parentField])
	}
	return parent
}

// CPUTime returns the processor time that the members have used, with their children that have exited.
func (f Family) CPUTime() (used time.Duration) {
	const tick = 10 * time.Millisecond // USER_HZ

	for _, pid := range f.scan() {
		stat := statOf(pid)
		if stat == nil {
			continue
		}
		for _, field := range stat[timesField : timesField+4] {
			ticks, _ := strconv.Atoi(field)
			used += time.Duration(ticks) * tick
		}
	}
	return used
}
