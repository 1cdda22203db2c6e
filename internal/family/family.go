// Package family finds, stops and limits all processes that descend from one program, even those that have left its
// process group or have lost their parent. It needs no privilege and no control group.
//
//	f := family.New()
//	err := f.Adopt(cmd.Process.Pid, limits)
//	...
//	f.Stop(ctx)
//
// Each member has the family's random number as its hard limit RLIMIT_LOCKS. Children inherit that, and it has had no
// other effect since Linux 2.4.25: see getrlimit(2). A program that wants to escape can still lower it.
package family

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"syscall"
	"time"

	"github.com/onelease/onelease/internal/retry"
)

// The marks lie below the limit with which package confine marks its programs, so those keep that mark too.
const (
	minMark = 1 << 29
	maxMark = 1 << 30
)

const (
	pollInterval = 20 * time.Millisecond
	// killTimeout is exceeded by a process whose disk hangs.
	killTimeout = 2 * time.Second
	// cascadeTimeout is how long a stopping process may need its children, if the stop has twice that time.
	cascadeTimeout = 30 * time.Second
)

// A Family is a program with its descendants. The zero value has no members.
type Family struct {
	// Group is the program's process ID, which is also that of its process group. It is 0 if that may have been reused.
	Group int
	// Mark is 0 if the processes have none.
	Mark uint64
}

// Limits are the resource limits of each member. Zero keeps the inherited limit.
type Limits struct {
	MemoryMiB int
	OpenFiles int
	Processes int
}

// New returns a Family that has no members yet.
func New() Family { return Family{Mark: minMark + rand.Uint64N(maxMark-minMark)} }

// String returns the form that Parse reads.
func (f Family) String() string { return fmt.Sprint(f.Group, " ", f.Mark) }

// Parse returns the fields that a text has. Releases up to 0.13 stored only the group.
func Parse(text string) (f Family) {
	_, _ = fmt.Sscan(text, &f.Group, &f.Mark) // a missing field stays zero
	if f.Group <= 1 {
		f.Group = 0
	}
	if !isMark(f.Mark) {
		f.Mark = 0
	}
	return f
}

func isMark(limit uint64) bool { return limit >= minMark && limit < maxMark }

// Members returns the IDs of the running members, apart from the calling process.
func (f Family) Members() []int {
	if members := f.scan(); len(members) > 0 {
		return members
	}
	return f.scan() // the first scan may have listed a process just before it forked and exited
}

// Kill kills all members, and waits for up to killTimeout until they have exited.
func (f Family) Kill() {
	deadline := time.Now().Add(killTimeout)
	for members := f.Members(); len(members) > 0 && time.Now().Before(deadline); members = f.Members() {
		for _, pid := range members {
			f.signal(pid, syscall.SIGKILL)
		}
		time.Sleep(time.Millisecond)
	}
}

// Stop sends SIGTERM to the members, and waits until all have exited or ctx is canceled. It reports whether they have.
//
// A process gets the signal only once its parent has exited, since a server stops its workers in an order of its own,
// and may start a program to save. If first is a member, the others wait for its exit, since it may need them.
// After cascadeTimeout all that ran before the stop get the signal, since a shell does not pass it on.
func (f Family) Stop(ctx context.Context, first int) (isEmpty bool) {
	signaled := map[int]bool{}
	cascadeEnd := time.Now().Add(cascadeTimeoutOf(ctx))
	original := f.Members()

	for members := original; len(members) > 0; members = f.Members() {
		due := nextToStop(members, first)
		if time.Now().After(cascadeEnd) {
			due = append(due, original...)
		}
		for _, pid := range due {
			if !signaled[pid] {
				signaled[pid] = true
				f.signal(pid, syscall.SIGTERM)
			}
		}

		if !retry.Sleep(ctx, pollInterval) {
			return false
		}
	}
	return true
}

func cascadeTimeoutOf(ctx context.Context) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return min(cascadeTimeout, time.Until(deadline)/2)
	}
	return cascadeTimeout
}

// nextToStop returns first if that is among the members, and otherwise those whose parent is not.
func nextToStop(members []int, first int) []int {
	if slices.Contains(members, first) {
		return []int{first}
	}
	return slices.DeleteFunc(slices.Clone(members), func(pid int) bool { return slices.Contains(members, parentOf(pid)) })
}
