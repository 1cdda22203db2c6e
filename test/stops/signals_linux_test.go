package stops

import (
	"fmt"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// wholeUnit returns a stop in which the plugin gets SIGTERM too, after a delay that may be negative.
func wholeUnit(delay time.Duration) cause {
	return cause{name: fmt.Sprint("SIGTERM to the plugin after ", delay), isOwn: true, stop: func(s *site) string {
		pid := s.pluginPID()
		first, second := s.terminate, func() { syscall.Kill(pid, syscall.SIGTERM) }
		if delay < 0 {
			first, second = second, first
		}

		first()
		time.Sleep(delay.Abs())
		second()
		return s.relaunch()
	}}
}

// pluginPID returns the ID of the plugin's newest process, from the log.
func (s *site) pluginPID() (pid int) {
	log := s.log()
	ready := log[strings.LastIndex(log, "plugin ready"):]
	_, after, _ := strings.Cut(ready, "pid=")
	testkit.Must(fmt.Sscan(after, &pid))
	return pid
}

func TestSignals(t *testing.T) {
	switches.SkipUnlessLong(t)
	w := newWorld(t)

	var sites sync.WaitGroup // they mostly wait
	defer sites.Wait()
	run := func(name string, k kind, test func(*site)) {
		sites.Go(func() { t.Run(name, func(t *testing.T) { test(w.startSite(t, k, k.build(t))) }) })
	}

	plugin, python := kind{name: "plugin"}, kind{name: "Python", isPython: true}
	for _, delay := range []time.Duration{-100 * time.Millisecond, 0, time.Second} {
		run(fmt.Sprint("Go after ", delay), plugin, func(s *site) {
			s.checkCell(wholeUnit(delay), obstacle{path: "/work", want: result{journal: "worked saved"}})
			if strings.Contains(s.log(), "restarting plugin") {
				s.t.Error("the plugin was restarted during Onelease's stop")
			}
		})
		run(fmt.Sprint("Python after ", delay), python, func(s *site) { s.dieOfSignal(wholeUnit(delay)) })
	}

	kill := cause{name: "kill", stop: func(s *site) string {
		testkit.Check(s.t, syscall.Kill(s.pluginPID(), syscall.SIGTERM))
		return ""
	}}
	run("kill", plugin, func(s *site) {
		s.checkCell(kill, obstacle{path: "/slow-save", isSlow: true, want: result{journal: "saved"}})
		s.checkCell(kill, obstacle{path: "/failed-save", want: result{reason: "cannot save the notes"}})
	})
}

// dieOfSignal keeps a stream open, so that Onelease does not drain the plugin immediately.
func (s *site) dieOfSignal(c cause) {
	s.prepare("/work")
	c.stop(s)
	if check := s.check("data"); check.OK || !strings.Contains(check.Text, "signal: terminated") {
		s.t.Errorf("check after the restart = %+v, want a warning of the signal", check)
	}
}
