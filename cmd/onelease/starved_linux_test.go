package main

import (
	"context"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// TestStarvedMachineWarns lets a process run for only 80 ms in each second.
func TestStarvedMachineWarns(t *testing.T) {
	switches.SkipUnlessLong(t) // the warning takes most of a minute
	t.Parallel()
	w := sitesOnStockRouters(t)
	w.follow(siteTable("blog", page(t, "blog")))
	awaitStatus(t, w.dir, "up is ready")

	ctx, stop := context.WithCancel(t.Context())
	var starving sync.WaitGroup
	defer starving.Wait()
	defer stop()
	starving.Go(func() {
		for process := w.process.cmd.Process; ctx.Err() == nil; time.Sleep(80 * time.Millisecond) {
			process.Signal(syscall.SIGSTOP)
			time.Sleep(time.Second)
			process.Signal(syscall.SIGCONT)
		}
	})

	testkit.Within(t, time.Minute+testkit.HangLimit, "the status warns", func() bool {
		time.Sleep(5 * time.Second)
		return strings.Contains(try(t, "", "status", "--dir", w.dir).stdout, "starved of processor time")
	})
}
