package sambridge

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/onelease/onelease/backend/healthcheck"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/streaming"
)

// sitePages follows the responses of the Site's program, once that has answered a visitor in HTTP.
type sitePages struct {
	monitor   healthcheck.Monitor
	spokeHTTP atomic.Bool
	start     sync.Once
	err       atomic.Pointer[error]
}

// watchStream is like healthcheck.Monitor.WatchStream. It does nothing unless s has the Site.
func (s *session) watchStream(st *streaming.Stream) (responded func([]byte), end func()) {
	if !s.onSite() {
		return nil, func() {}
	}
	p := &s.pages
	note, end := p.monitor.WatchStream(&p.spokeHTTP)
	return func(first []byte) {
		note(first)
		if healthcheck.Status(first) != 0 {
			p.start.Do(func() { go s.watchPages(st.LocalAddr().(*i2p.Addr).Port) })
		}
	}, end
}

// watchPages runs the checks of a port until the session closes.
func (s *session) watchPages(port uint16) {
	check := healthcheck.Check{Request: func(ctx context.Context) error { return s.requestPage(ctx, port) }}
	s.pages.monitor.Run(s.ctx, func() healthcheck.Check { return check }, func(err error) { s.pages.err.Store(&err) })
}

// requestPage requests / as the site itself. A refusal is no failure: the session's access list may lack
// the site, and a machine that is not chosen cannot dial.
func (s *session) requestPage(ctx context.Context, port uint16) error {
	host := s.Hosted.Host()
	st, err := host.DialPorts(ctx, host.Destination().Base32(), 0, port)
	if err != nil {
		return nil
	}
	defer st.Reset()
	if err := healthcheck.Failure(healthcheck.GetStatus(ctx, st, s.Hosted.Address())); !errors.Is(err, healthcheck.ErrClosed) {
		return err
	}
	return nil
}

// health returns the failure of the pages. It never moves a live copy, since no successor could pass the same
// check first.
func (p *sitePages) health() error {
	if err := p.err.Load(); err != nil && *err != nil {
		return healthcheck.MarkBusy(*err)
	}
	return nil
}
