package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/internal/dirlock"
	"github.com/onelease/onelease/internal/disk"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/internal/tempdir"
	"github.com/onelease/onelease/monitor/crashlog"
)

// dirPollInterval is how often a role at its first start is checked for having made its directory.
const dirPollInterval = time.Second

// recordCrashes makes each role keep its crashes in its directory, for onelease report. It also lets a signal end a
// role whose disk hangs.
func recordCrashes(root *cobra.Command) {
	for _, cmd := range root.Commands() {
		if _, err := roleByName(cmd.Name()); err != nil {
			continue
		}
		run := cmd.RunE
		cmd.RunE = func(cmd *cobra.Command, args []string) error {
			dir := stateDirOf(cmd)
			return disk.AbandonIfHung(cmd.Context(), dir, func() error {
				stop := onceInUse(dir, func() func() { return attendDir(dir, cmd.ErrOrStderr()) })
				err := run(cmd, args)
				stop() // not deferred, since a panic must not reach it
				recordFailure(cmd, dir, err)
				return err
			})
		}
	}
}

// attendDir keeps the cleaner of /tmp out of a role's directory, and starts the crash log there.
func attendDir(dir string, stderr io.Writer) (stop func()) {
	release := tempdir.Keep(dir)
	stopLog, err := crashlog.Start(dir)
	if err == nil {
		return func() {
			stopLog()
			release()
		}
	}
	if !errors.Is(err, dirlock.ErrLocked) { // the role reports that
		fmt.Fprintln(stderr, "onelease: warning: cannot record crashes for onelease report:", err)
	}
	return release
}

// onceInUse calls start once dir has files. It never makes or fills a directory itself, since
// the role may refuse its settings, or need an empty one.
func onceInUse(dir string, start func() (stop func())) (stop func()) {
	if hasFiles(dir) {
		return start()
	}

	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		for !hasFiles(dir) {
			if !retry.Sleep(ctx, dirPollInterval) {
				return
			}
		}
		stop := start()
		<-ctx.Done()
		stop()
	}()
	return func() {
		cancel()
		<-done
	}
}

func hasFiles(dir string) bool {
	entries, _ := os.ReadDir(dir)
	return len(entries) > 0
}
