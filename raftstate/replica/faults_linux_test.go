package replica

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

func TestSeededFaults(t *testing.T) {
	switches.SkipUnlessSlow(t)
	testFaults(t, 0, 1)
}

func TestManySeededFaults(t *testing.T) {
	switches.SkipUnlessLong(t)
	testFaults(t, 1, 30)
}

// testFaults writes a rising number to two files, while machines fail. Each holder must find the same number in both, and
// none below the last confirmed one.
func testFaults(t *testing.T, from, to uint64) {
	for seed := from; seed < to; seed++ {
		t.Run(fmt.Sprint("seed-", seed), func(t *testing.T) {
			inGroup(t, 3, func(t *testing.T, g *group, a, b, c *machine) {
				g.network.set(func() { g.network.delay = 20 * time.Millisecond })
				s := &storm{group: g, r: rand.New(rand.NewPCG(seed, 0)), all: []*machine{a, b, c}}
				for range 25 {
					s.step()
				}

				holder := s.calm()
				for _, m := range s.all {
					m.wantCopyOf(holder)
				}
				if s.confirmed == 0 {
					t.Error("no write was confirmed, want some")
				}
			})
		})
	}
}

type storm struct {
	*group
	r                  *rand.Rand
	all                []*machine
	written, confirmed int
}

// step begins a write, and causes a fault while that is under way.
func (s *storm) step() {
	done := make(chan error, 1)
	if m := s.holder(); m != nil {
		s.written++
		m.write("first", fmt.Sprintln(s.written)+randomText(s.r.IntN(300_000)))
		m.write("second", fmt.Sprintln(s.written))
		go func(h *Holder) {
			ctx, cancel := context.WithTimeout(s.Context(), 30*time.Second)
			defer cancel()
			_, err := h.Sync(ctx)
			done <- err
		}(m.holder)
	} else {
		done <- ErrNotLeader
	}

	time.Sleep(time.Duration(s.r.IntN(400)) * time.Millisecond)
	s.fault(s.all[s.r.IntN(len(s.all))])
	if <-done == nil {
		s.confirmed = s.written
	}
	time.Sleep(time.Duration(s.r.IntN(8)) * time.Second)
}

func (s *storm) fault(m *machine) {
	switch s.r.IntN(10) {
	case 0:
		m.kill()
	case 1:
		s.network.cut(m.name)
	case 2:
		m.isFull.Store(true)
	case 3:
		for _, m := range s.all {
			m.kill()
			m.start()
		}
	case 4:
		if leader := leaderAmong(s.all); leader != nil {
			_ = leader.member.Transfer(s.Context(), m.name) // it may be refused
		}
	case 5:
		s.calm()
		m.kill()
		m.join()
		s.calm()
	default:
		s.repair(m)
	}
}

func (s *storm) repair(m *machine) {
	s.network.heal(m.name)
	m.isFull.Store(false)
	if m.member != nil && errors.Is(m.member.Err(), errLogReplaced) {
		m.kill()
	}
	if m.member == nil {
		m.start()
	}
	testkit.Check(s, m.member.Err())
}

// holder returns a machine that takes itself for the holder, and checks the data of a new one.
func (s *storm) holder() *machine {
	m := leaderAmong(s.all)
	if m == nil {
		return nil
	}
	if m.holder != nil && m.holder.Err() == nil {
		return m
	}
	if m.tryHold() != nil {
		return nil
	}

	numbers := make([]int, 2)
	for i, name := range []string{"first", "second"} {
		content, _ := os.ReadFile(filepath.Join(m.data, name)) // a missing file stands for 0
		line, _, _ := strings.Cut(string(content), "\n")
		numbers[i], _ = strconv.Atoi(line)
	}
	if numbers[0] != numbers[1] || slices.Min(numbers) < s.confirmed {
		s.Fatalf("machine %s has the numbers %v, want equal ones, at least %d", m.name, numbers, s.confirmed)
	}
	return m
}

// calm ends all faults, and waits for three current voters.
func (s *storm) calm() (holder *machine) {
	s.until("the group has recovered", func() bool {
		for _, m := range s.all {
			s.repair(m)
		}
		time.Sleep(contactTimeout)
		if holder = s.holder(); holder == nil || holder.sync() != nil {
			return false
		}

		isSettled, _ := holder.member.SetMembers(s.Context(), namesOf(s.all)) // an error leaves it false
		return isSettled && !slices.ContainsFunc(holder.member.Status().Members, func(m MemberStatus) bool { return !m.IsCurrent })
	})
	return holder
}
