package stock

import (
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/i2pd/samclient"
	"github.com/onelease/onelease/test/streamservice"
)

// clientsEach is the number of clients on each of the visitors' routers.
const clientsEach = 2

// addAllClients opens the clients of all survivals, and starts each client's session with a stream
// that stays open.
func addAllClients(t *testing.T, all []*routerLossTest) {
	t.Helper()
	var opening sync.WaitGroup
	for _, s := range all {
		n := clientsEach * len(visitorRouters)
		s.clients, s.echoes = make([]*samclient.Streams, n), make([]*streamservice.Echo, n)
		for i := range n {
			opening.Go(func() { s.addClient(i) })
			time.Sleep(startInterval)
		}
	}
	opening.Wait()
	if t.Failed() {
		t.FailNow()
	}
}

func (s *routerLossTest) addClient(i int) {
	router := s.net.Router(visitorRouters[i%len(visitorRouters)])
	var err error
	s.clients[i], err = tryStreams(s.t, router, i2pd.StreamOptions{Unpublished: s.loss.unpublished && i%2 == 0})
	if err != nil {
		s.t.Error(err)
		return
	}
	for began := time.Now(); time.Since(began) < 2*time.Minute; {
		s.echoes[i], err = s.tryEcho(s.clients[i])
		if err == nil {
			return
		}
	}
	s.t.Errorf("client %d of %q was never served: %v", i, s.loss.name, err)
}

// tryEcho opens an echo stream, and checks that it works.
func (s *routerLossTest) tryEcho(client *samclient.Streams) (*streamservice.Echo, error) {
	conn, err := client.Dial(s.t.Context(), s.host.dest)
	if err != nil {
		return nil, err
	}
	_ = conn.SetDeadline(time.Now().Add(20 * time.Second))
	echo, err := streamservice.NewEcho(conn)
	if err == nil {
		_, err = echo.Ask("hello")
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	s.t.Cleanup(func() { conn.Close() })
	return echo, conn.SetDeadline(time.Time{})
}

// keepAllActive keeps the clients of the given survivals active until stop is called. After 90 s
// of silence their routers would start new sessions, which would be too young to be taken over when
// their serving router is lost.
func keepAllActive(all []*routerLossTest) (stop func()) {
	var talking sync.WaitGroup
	done := make(chan struct{})
	for _, s := range all {
		talking.Go(func() {
			for {
				select {
				case <-done:
					return
				case <-time.After(time.Second):
					s.keepActive()
				}
			}
		})
	}
	return func() {
		close(done)
		talking.Wait()
	}
}

// keepActive uses each stream once, and takes about a second.
func (s *routerLossTest) keepActive() {
	for i, echo := range s.echoes {
		if took, err := echo.AskUntil("still there?", time.Now().Add(time.Minute)); err != nil || took > streamservice.StallTime {
			s.t.Logf("client %d of %q, before the loss: echo after %v: %v", i, s.loss.name, took, err)
		}
		time.Sleep(50 * time.Millisecond)
	}
}
