package tour

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/onelease/onelease/internal/app/demo"
)

// A route is the way of a download.
type route struct {
	server *machine // its application sends the file
	router *machine // its router carries that to the visitor
}

// loseLeader kills the leader's machine during a download, and checks that the site recovers.
func (t *tour) loseLeader(ctx context.Context) error {
	d, r, err := t.downloadThroughLeader(ctx)
	if err != nil {
		return err
	}
	defer d.close()
	lost := r.router
	d.restartClock()
	lossAt := t.browsers.undergo(lost.kill)
	t.printf("%s serves a download of %d MB, through the router of %s.", r.server.name, downloadSize>>20, lost.name)
	t.printf("Killed %s with -9: the leader, its router and its application.", lost.name)

	if err := t.cluster.await(ctx, t.noteSignature); err != nil {
		return err
	}
	signedAfter := time.Since(lossAt)
	signer, err := t.awaitLeaseSet(ctx)
	if err != nil {
		return err
	}
	unlistedAfter := time.Since(lossAt)
	t.printf("%s leads now. Its LeaseSet has only tunnels of %s.", signer.name, names(t.cluster.running()))

	pause, err := d.wait()
	if err != nil {
		return err
	}
	t.printf("The download has arrived intact. Its longest pause was %.1f s.", pause.Seconds())
	if err := t.browsers.awaitPage(ctx, "2"); err != nil {
		return err
	}
	t.report.Requests = t.browsers.requests()
	t.browsers.stop()
	t.printf("Pages continue. Each visitor had one within %.1f s of the loss.", t.browsers.recovery().Seconds())

	at := lossAt.Sub(t.start).Milliseconds()
	gone := new(unlistedAfter.Milliseconds())
	t.report.LeaseSet.InNetDB = true
	t.report.Streams = demo.StreamsReport{Opened: 1, Survived: 1, Bytes: int64(d.received()), HashOK: true}
	t.report.Events = []demo.EventReport{
		{Kind: "router", Target: lost.name, AtMS: at, LeasesGoneMS: gone, RecoveredMS: new(pause.Milliseconds())},
		{Kind: "leader", Target: lost.name, AtMS: at, RecoveredMS: new(signedAfter.Milliseconds())},
	}
	return nil
}

// findDownloader looks for a visitor with the route that loseLeader needs, until stop is called. That only saves
// time: loseLeader checks the route again, and reports any failure.
func (t *tour) findDownloader(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var search sync.WaitGroup
	search.Go(func() {
		d, _, err := t.downloadThroughLeader(ctx)
		if err != nil {
			return
		}
		d.close()
		// Otherwise the site's last packets stay unanswered, and it gives the visitor another route.
		_, _ = loadPage(ctx, t.downloader, t.site.address())
	})
	return func() {
		cancel()
		search.Wait()
	}
}

// downloadThroughLeader returns a download that the leader's router carries, and that another machine serves. The
// cluster chooses both for each visitor, so t.downloader is replaced until it has such a route.
func (t *tour) downloadThroughLeader(ctx context.Context) (d *download, r route, err error) {
	err = await(ctx, func() error {
		before, err := t.cluster.traffic(ctx)
		if err != nil {
			return err
		}
		if t.downloader == nil {
			t.downloader, err = t.network.newVisitor()
			if err != nil {
				return finalError{err}
			}
		}
		d, err = startDownload(ctx, t.downloader, t.site.address())
		if err != nil {
			return finalError{err}
		}
		r, err = t.routeThroughLeader(ctx, before, d)
		if err != nil {
			d.close()
			t.downloader.Close()
			t.downloader = nil
		}
		return err
	})
	return d, r, err
}

// routeThroughLeader returns the route of a download that has just begun, or the reason why it would prove nothing.
func (t *tour) routeThroughLeader(ctx context.Context, before traffic, d *download) (route, error) {
	after, err := t.cluster.traffic(ctx)
	if err != nil {
		return route{}, err
	}
	leader, err := t.cluster.awaitLeader(ctx)
	if err != nil {
		return route{}, err
	}
	r := route{server: after.served.busiestSince(before.served), router: after.routed.busiestSince(before.routed)}
	switch {
	case r.router != leader.machine:
		return r, fmt.Errorf("no download uses the router of %s", leader.machine.name)
	case r.server == nil || r.server == leader.machine:
		return r, fmt.Errorf("no machine but %s serves a download", leader.machine.name)
	case d.received() > downloadSize/2:
		return r, errors.New("the download is over too soon")
	}
	return r, nil
}
