package tour

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/onelease/onelease/operator/demo"
)

// loseLeader kills the leader's machine while that serves a download, and checks that the site recovers.
func (t *tour) loseLeader(ctx context.Context) error {
	d, lost, err := t.downloadFromLeader(ctx)
	if err != nil {
		return err
	}
	defer d.close()

	d.restartClock()
	lossAt := t.browsers.undergo(lost.kill)
	t.printf("A visitor downloads a file of %d MB, which %s serves.", downloadSize>>20, lost.name)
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
	heir, err := t.findHeir(ctx)
	if err != nil {
		return err
	}
	t.printf("%s has continued the download, on the same connection.", heir.name)
	t.printf("The file has arrived intact. Its longest pause was %.1f s.", pause.Seconds())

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

// findDownloader looks for a visitor whom the leader's machine serves, until stop is called. That only saves
// time: loseLeader checks the machine again, and reports any failure.
func (t *tour) findDownloader(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var search sync.WaitGroup
	search.Go(func() {
		d, _, err := t.downloadFromLeader(ctx)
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

// downloadFromLeader returns a download that the leader's machine serves, and that machine. The cluster chooses
// a machine for each visitor, so t.downloader is replaced until it gets the leader's.
func (t *tour) downloadFromLeader(ctx context.Context) (d *download, leader *machine, err error) {
	err = await(ctx, func() error {
		before, err := t.cluster.readCounter(ctx, bytesServed)
		if err != nil {
			return err
		}

		if t.downloader == nil {
			t.downloader, err = t.network.newDownloader()
			if err != nil {
				return finalError{err}
			}
		}
		d, err = startDownload(ctx, t.downloader, t.site.address())
		if err != nil {
			return finalError{err}
		}

		leader, err = t.servingLeader(ctx, before, d)
		if err != nil {
			d.close()
			t.downloader.Close()
			t.downloader = nil
		}
		return err
	})
	return d, leader, err
}

// servingLeader returns the leader's machine if that serves a download that has just begun. Otherwise it returns
// the reason why the download would prove nothing.
func (t *tour) servingLeader(ctx context.Context, before counter, d *download) (*machine, error) {
	after, err := t.cluster.readCounter(ctx, bytesServed)
	if err != nil {
		return nil, err
	}
	leader, err := t.cluster.awaitLeader(ctx)
	if err != nil {
		return nil, err
	}

	switch {
	case after.busiestSince(before) != leader.machine:
		return nil, fmt.Errorf("%s serves no download", leader.machine.name)
	case d.received() > downloadSize/2:
		return nil, errors.New("the download is over too soon")
	}
	return leader.machine, nil
}

// findHeir returns the machine that has continued the download.
func (t *tour) findHeir(ctx context.Context) (*machine, error) {
	continued, err := t.cluster.readCounter(ctx, downloadsContinued)
	if err != nil {
		return nil, err
	}

	heir := continued.busiestSince(nil)
	if heir == nil {
		return nil, errors.New("no machine reports that it has continued the download")
	}
	return heir, nil
}
