package stock

import (
	"bytes"
	"crypto/rand"
	"errors"
	"sync"
	"time"

	"github.com/onelease/onelease/test/i2pd/samclient"
)

const (
	// exchangeSize is the payload size of a datagram, in bytes. exchangeTimeout is how long a datagram may
	// go unanswered before it counts as lost.
	exchangeSize    = 800
	exchangeTimeout = 2 * time.Second
)

// A samExchange is a datagram exchange in which one program sends datagrams and another echoes them.
type samExchange struct {
	name string
	from *samclient.Remote
	to   string // I2P base64
	// asked and answered count datagrams.
	asked, answered int
}

// openExchanges sets up exchanges from the second program to the other two, and from the stock program
// to the first. Each uses its own session.
func (a *samApps) openExchanges(places []samEndpoint, returning []*samclient.Remote) {
	a.t.Helper()
	a.exchanges = []*samExchange{
		{name: "dialling to accepting by datagrams", to: returning[0].Destination()},
		{name: "dialling to stock by datagrams", to: returning[2].Destination()},
		{name: "stock to accepting by datagrams", to: returning[0].Destination()},
	}
	var opening sync.WaitGroup
	for i, talk := range a.exchanges {
		opening.Go(func() {
			from := places[1]
			if i == 2 {
				from = places[2]
			}
			talk.from = a.openDatagrams(from)
		})
	}
	opening.Wait()
	if a.t.Failed() {
		a.t.FailNow()
	}
}

// returnDatagrams echoes each datagram to its sender, until the session closes.
func returnDatagrams(r *samclient.Remote) {
	for d := range r.Datagrams() {
		_ = r.Send(d.From, d.Payload) // a failed send counts as a lost datagram
	}
}

var errUnanswered = errors.New("a datagram was not answered")

// roundTrip sends random bytes and waits for their echo.
func (s *samExchange) roundTrip() error {
	payload := make([]byte, exchangeSize)
	_, _ = rand.Read(payload) // never fails
	s.asked++
	if err := s.from.Send(s.to, payload); err != nil {
		return err
	}
	timeout := time.NewTimer(exchangeTimeout)
	defer timeout.Stop()
	for {
		select {
		case d := <-s.from.Datagrams():
			if bytes.Equal(d.Payload, payload) && d.From == s.to {
				s.answered++
				return nil
			}
		case <-timeout.C:
			return errUnanswered
		}
	}
}

// roundTripAll sends one datagram in each exchange, and returns the total number of unanswered datagrams
// so far.
func (a *samApps) roundTripAll() (lost int) {
	var talking sync.WaitGroup
	for _, talk := range a.exchanges {
		talking.Go(func() { _ = talk.roundTrip() }) // roundTrip updates the counters
	}
	talking.Wait()
	for _, talk := range a.exchanges {
		lost += talk.asked - talk.answered
	}
	return lost
}

// checkExchanges checks that all exchanges recover soon after the kill. lost is the number of datagrams
// that went unanswered before it.
func (a *samApps) checkExchanges(lost int, killed time.Time) {
	a.t.Helper()
	var recovering sync.WaitGroup
	for _, talk := range a.exchanges {
		recovering.Go(func() {
			asked := talk.asked
			if err := samclient.Until(a.t.Context(), time.Minute, talk.roundTrip); err != nil {
				a.t.Errorf("%s: not answered after the kill: %v", talk.name, err)
			}
			a.t.Logf("%s: recovered %.1f s after the kill, with %d attempts; %d of %d answered in total",
				talk.name, time.Since(killed).Seconds(), talk.asked-asked, talk.answered, talk.asked)
		})
	}
	recovering.Wait()
	asked := 0
	for _, talk := range a.exchanges {
		asked += talk.asked
	}
	if 10*lost > asked {
		a.t.Errorf("%d of %d datagrams were not answered before the kill, want at most 10%%", lost, asked)
	}
}
