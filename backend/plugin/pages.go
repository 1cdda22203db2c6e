package plugin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/lib/healthcheck"
	"github.com/onelease/onelease/internal/lib/retry"
)

// The host requests a page of each new version before that gets visitors. It also follows the responses of a
// plugin that never reports its health, such as one in another language.

var errNoPages = errors.New("new process does not serve pages")

// browserPort is assumed to speak HTTP.
const browserPort = 80

// httpBindings returns the ports of an instance that speak HTTP.
func (t *portTable) httpBindings(i *instance) (all []*binding) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, p := range t.ports {
		if p.streams == nil {
			continue
		}
		speaksHTTP := p.streams.spokeHTTP.Load() || p.number == browserPort || i.declaresHTTP(p.number)
		for _, b := range p.bindings {
			if b.i == i && speaksHTTP {
				all = append(all, b)
			}
		}
	}
	return all
}

func (i *instance) declaresHTTP(port uint16) bool {
	return slices.Contains(i.reportedHealth.Load().GetHttpPorts(), uint32(port))
}

// requestPages requests / on each of an instance's HTTP ports, and returns the first failure.
func (i *instance) requestPages(ctx context.Context) error {
	for _, b := range i.s.ports.httpBindings(i) {
		site := i2p.NewAddr(i.s.node.Destination(), b.port.number)
		err := healthcheck.RequestPage(ctx, site, site.Hash.Base32(), func(stream healthcheck.Stream) { i.s.ports.enqueueCheck(b, stream) })

		// Like the proxy, a plugin that checks itself may have a list of visitors, which lacks the site.
		mayRefuse := i.reportedHealth.Load() != nil && !i.declaresHTTP(site.Port)
		if err != nil && !(mayRefuse && errors.Is(err, healthcheck.ErrClosed)) {
			return fmt.Errorf("port %d: %w", site.Port, err)
		}
	}
	return nil
}

// checkPages is like requestPages, but gives up after the usual timeout, or when the process exits.
func (i *instance) checkPages(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, healthcheck.RequestTimeout)
	defer cancel()
	defer context.AfterFunc(i.ctx, cancel)()
	return i.requestPages(ctx)
}

// awaitPages waits until a new instance serves its pages, and gives it a probation's time to warm up.
func (s *Supervisor) awaitPages(ctx context.Context, i *instance) error {
	const attempts = 5
	for began := time.Now(); ; {
		err := i.checkPages(ctx)
		switch {
		case err == nil:
			return nil
		case i.ctx.Err() != nil:
			return i.exitError()
		case time.Since(began) >= s.cfg.Probation:
			return fmt.Errorf("%w: %w", errNoPages, err)
		case !retry.Sleep(ctx, s.cfg.Probation/attempts):
			return context.Cause(ctx)
		}
	}
}

// watchPages lets an instance's health follow its responses, until ctx is canceled.
func (i *instance) watchPages(ctx context.Context) {
	request := func(ctx context.Context) error {
		if i.reportedHealth.Load() != nil {
			return nil
		}
		return i.requestPages(ctx)
	}
	check := func() healthcheck.Check {
		duty := backend.DutyOf(i.s.node)
		return healthcheck.Check{Request: request, Always: duty.Candidate, FollowUp: duty.OneAtATime}
	}
	i.monitor.Run(ctx, check, func(err error) { i.pagesErr.Store(&err) })
}
