// Package tour implements "onelease demo" without flags: three machines on a private network, a plugin's release,
// and the loss of the leader. The machines are processes of this executable, and the tour uses them only through
// commands, their status and visits. It prints no result that it has not checked. See DESIGN.md.
//
//	tour.ServeIfPlugin() // first in main
//	err := tour.Run(ctx, tour.Config{Out: os.Stdout, Progress: os.Stderr})
//
// This package is unsupported: any release may change, move or delete it.
package tour

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/confine"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/operator/demo"
	"github.com/onelease/onelease/operator/samvisit"
)

const (
	// stepTimeout only detects a hang: on an idle computer no step takes a tenth of it.
	stepTimeout  = 8 * time.Minute
	pollInterval = 200 * time.Millisecond
)

// Config configures a tour.
type Config struct {
	// Keep leaves the cluster running afterwards, until the context is canceled.
	Keep bool
	// JSON makes Out receive only a demo.Report.
	JSON     bool
	Out      io.Writer // the result
	Progress io.Writer // the steps
}

// A tour is a Run in progress.
type tour struct {
	Config
	start time.Time

	dir        *workDir
	network    *network
	site       *site
	cluster    *cluster
	browsers   *browsers
	downloader *visitor

	leaseSet *i2p.LeaseSet2     // the newest that was found in the netDB
	signers  map[int64]*machine // by the LeaseSet's date, which is unique
	report   demo.Report
}

// Run runs the tour, and leaves no process and no file behind. It returns demo.ErrInterrupted if ctx is canceled
// before the result is known.
func Run(ctx context.Context, cfg Config) (err error) {
	// Otherwise a closed output, as in "onelease demo | head", would end the process before it has cleaned up.
	brokenPipe := make(chan os.Signal, 1)
	signal.Notify(brokenPipe, syscall.SIGPIPE)
	defer signal.Stop(brokenPipe)

	t := &tour{Config: cfg, start: time.Now(), signers: map[int64]*machine{}}
	defer func() { err = errors.Join(err, t.close()) }()
	err = t.run(ctx)
	switch {
	case ctx.Err() != nil:
		return demo.ErrInterrupted
	case err != nil:
		return err
	}
	if err := t.printResult(); err != nil || !t.Keep {
		return err
	}
	if err := t.keep(ctx); ctx.Err() == nil {
		return err
	}
	return nil
}

func (t *tour) run(ctx context.Context) error {
	t.printf("Starting a private I2P network, and three machines on it.")
	if err := t.prepare(ctx); err != nil {
		return err
	}
	for _, step := range []struct {
		name string
		do   func(context.Context) error
	}{
		{"start the cluster", t.startCluster},
		{"visit the site", t.visit},
		{"release version 2", t.release},
		{"check the LeaseSet", t.showLeaseSet},
		{"lose the leader", t.loseLeader},
	} {
		limited, cancel := context.WithTimeout(ctx, stepTimeout)
		err := step.do(limited)
		cancel()
		if err != nil {
			return fmt.Errorf("%s: %w", step.name, err)
		}
	}
	return nil
}

// prepare creates the parts that outlast the steps.
func (t *tour) prepare(ctx context.Context) (err error) {
	t.dir, err = newWorkDir()
	if err != nil {
		return err
	}
	t.network, err = startNetwork(ctx, t.dir, t.Keep)
	if err != nil {
		return fmt.Errorf("start the private network: %w", err)
	}
	t.site, err = newSite(t.dir)
	if err != nil {
		return err
	}
	t.report.Destination = t.site.address()
	t.cluster, err = newCluster(t.dir)
	return err
}

// close stops the parts that exist. The directory is last, since the others write to it.
func (t *tour) close() (err error) {
	if t.browsers != nil {
		t.browsers.stop()
	}
	if t.downloader != nil {
		t.downloader.Close()
	}
	if t.cluster != nil {
		t.cluster.close()
	}
	if t.site != nil {
		t.site.close()
	}
	if t.network != nil {
		err = t.network.close()
	}
	if t.dir != nil {
		err = errors.Join(err, t.dir.remove())
	}
	return err
}

func (t *tour) startCluster(ctx context.Context) error {
	service, err := t.site.define("1")
	if err != nil {
		return err
	}
	if err := t.cluster.start(ctx, service); err != nil {
		return err
	}
	t.printf("%s have formed a Raft cluster.", names(t.cluster.machines))
	if t.dir.noPlugins != nil {
		t.printf("No plugin is shown: %v.\nEach machine runs a router, and the built-in proxy to a web server.", t.dir.noPlugins)
		return nil
	}
	if err := t.awaitPlugins(ctx, "1"); err != nil {
		return err
	}
	t.printf("Each runs a router, and the site's plugin in a process of its own.")
	if !confine.Works() {
		t.printf("%s", confine.UnconfinedNotice())
	}
	return nil
}

// awaitPlugins waits until each machine has one plugin process, which has the given version.
func (t *tour) awaitPlugins(ctx context.Context, version string) error {
	return t.cluster.awaitAll(ctx, func(s *status) error { return s.checkPlugin(version) })
}

func (t *tour) visit(ctx context.Context) (err error) {
	if err := await(ctx, func() error { return t.lookUp(ctx) }); err != nil {
		return err
	}
	t.printf("The site is %s", t.site.address())
	t.browsers, err = startBrowsers(t.network, t.site.address())
	if err != nil {
		return err
	}
	if err := t.browsers.awaitPage(ctx, "1"); err != nil {
		return err
	}
	t.printf("A visitor loads the page: %q", greeting("1"))

	result := samvisit.Fetch(ctx, t.network.samAddr(), t.site.address(), 0)
	if result.Err != nil {
		return fmt.Errorf("sam3 client: %w", result.Err)
	}
	if result.Status != http.StatusOK {
		return fmt.Errorf("sam3 client: the page has status %d", result.Status)
	}
	t.printf("A sam3 client loads it too, through Onelease's SAM bridge.")
	return nil
}

func (t *tour) release(ctx context.Context) error {
	t.printf("Releasing version 2, one machine at a time, while %d visitors browse.", browserCount)
	defer t.findDownloader(ctx)()
	before := t.browsers.requests()
	if _, err := t.site.define("2"); err != nil {
		return err
	}
	if _, err := t.cluster.command(ctx, "apply", t.dir.join(definitionFile), "--dir", t.cluster.machines[0].dir(), "--yes"); err != nil {
		return err
	}
	if t.dir.noPlugins == nil {
		if err := t.awaitPlugins(ctx, "2"); err != nil {
			return err
		}
	}
	if err := t.browsers.awaitPage(ctx, "2"); err != nil {
		return err
	}
	after := t.browsers.requests()
	t.printf("They now get %q %d of %d requests succeeded.", greeting("2"), after.Answered-before.Answered, after.Sent-before.Sent)
	return nil
}

// printf prints a step, with the time since the start.
func (t *tour) printf(format string, args ...any) {
	text := strings.ReplaceAll(fmt.Sprintf(format, args...), "\n", "\n       ")
	fmt.Fprintf(t.Progress, "%3.0f s  %s\n", time.Since(t.start).Seconds(), text)
}

// textOut returns the writer for results that are meant for people.
func (t *tour) textOut() io.Writer {
	if t.JSON {
		return t.Progress
	}
	return t.Out
}

func (t *tour) printResult() error {
	r := t.report.Requests
	fmt.Fprintf(t.textOut(), "\nThe site has survived a release, and the loss of its leader.\n"+
		"Requests: %d sent, %d answered, %d cut by the loss.\n", r.Sent, r.Answered, r.Cut)
	if t.JSON {
		return t.report.WriteJSON(t.Out)
	}
	if !t.Keep {
		fmt.Fprintf(t.Out, "To try this cluster yourself: %s demo --keep\n", t.dir.commandName())
	}
	return nil
}

// A finalError ends a wait, because its condition can no longer come true.
type finalError struct{ error }

func (e finalError) Unwrap() error { return e.error }

// await calls check until that returns nil or a finalError. If ctx ends first, the error says what was missing.
func await(ctx context.Context, check func() error) error {
	for {
		err := check()
		if err == nil || errors.As(err, new(finalError)) {
			return err
		}
		if !retry.Sleep(ctx, pollInterval) {
			return fmt.Errorf("timed out: %w", err)
		}
	}
}
