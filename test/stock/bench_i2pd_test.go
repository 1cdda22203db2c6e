package stock

import (
	"context"
	"encoding/binary"
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/plugins/echo"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/i2pd/samclient"
	"github.com/onelease/onelease/test/testkit"
)

const (
	// i2pdPayload is the approximate size of a streaming packet's payload, in bytes.
	i2pdPayload = 1024
	// i2pdWindow is the number of datagrams in flight, and i2pdBatch is the number sent per
	// iteration.
	i2pdWindow = 64
	i2pdBatch  = 2000
	// i2pdLossTimeout is how long a datagram may go unanswered before it counts as lost.
	i2pdLossTimeout = 2 * time.Second
)

// BenchmarkI2PD measures datagram round trips through real i2pd routers with one-hop tunnels. An
// ordinary SAM client sends datagrams to the echo service of a Destination on another router.
func BenchmarkI2PD(b *testing.B) {
	routers := i2pd.Start(b, i2pd.Config{Routers: 10})
	keys := testkit.Keys(b)
	node, err := onelease.Start(onelease.Config{
		Keys: keys,
		Dir:  b.TempDir(),
		Routers: []onelease.Router{{
			Name: "both", Addr: routers.Router(8).I2CPAddr(), Member: true, Publisher: true, DontPublish: quirkOf(routers.Version),
		}},
		Policy:  balancer.Policy{Tunnels: 3, Hops: 1},
		Service: echo.Service{},
		Logger:  errorLogger(b),
	})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { node.Close() })
	remote := openEchoClient(b, routers.Router(9), keys.Destination)
	b.Run("RoundTrip", remote.benchRoundTrip)
	b.Run("Window64", remote.benchWindow)
}

// An echoClient is a visitor of the echo service.
type echoClient struct {
	*samclient.Remote
	to     string
	number uint64 // sequence number of the last datagram
}

// openEchoClient opens a SAM session and waits for its first reply.
func openEchoClient(b *testing.B, router *i2pd.Router, to i2p.Destination) *echoClient {
	b.Helper()
	ctx, cancel := context.WithTimeout(b.Context(), time.Minute)
	defer cancel()
	// Router.OpenRemote would wait until the LeaseSet is published, which may take minutes on
	// 2.45.1 with an outbound hop. That is unnecessary, because the datagrams carry the LeaseSet.
	remote, err := samclient.Open(ctx, router.SAMAddr(), samclient.Options{Params: []string{
		"inbound.length=1", "outbound.length=1", "inbound.quantity=3", "outbound.quantity=3", "i2cp.leaseSetEncType=4",
	}})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { remote.Close() })
	e := &echoClient{Remote: remote, to: to.Base64()}
	for began := time.Now(); ; {
		e.send(b)
		if e.receive(i2pdLossTimeout) > 0 {
			return e
		}
		if time.Since(began) > 90*time.Second {
			b.Fatal("no reply within 90s")
		}
	}
}

// send sends the next datagram.
func (e *echoClient) send(b *testing.B) {
	e.number++
	payload := make([]byte, i2pdPayload)
	binary.BigEndian.PutUint64(payload, e.number)
	if err := e.Send(e.to, payload); err != nil {
		b.Fatal(err)
	}
}

// receive returns the sequence number of the next echoed datagram, or 0 if none arrives within the
// timeout.
func (e *echoClient) receive(timeout time.Duration) uint64 {
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case d := <-e.Datagrams():
		if len(d.Payload) == i2pdPayload {
			return binary.BigEndian.Uint64(d.Payload)
		}
	case <-timer.C:
	}
	return 0
}

// benchRoundTrip sends one datagram at a time.
func (e *echoClient) benchRoundTrip(b *testing.B) {
	var took []time.Duration
	lost := 0
	for b.Loop() {
		began := time.Now()
		e.send(b)
		got := e.receive(i2pdLossTimeout)
		for got != 0 && got != e.number {
			got = e.receive(i2pdLossTimeout) // skip a late reply to an earlier datagram
		}
		if got == 0 {
			lost++
			continue
		}
		took = append(took, time.Since(began))
	}
	if len(took) == 0 {
		b.Fatal("no datagram was echoed")
	}
	slices.Sort(took)
	b.ReportMetric(milliseconds(took[len(took)/2]), "p50-ms")
	b.ReportMetric(milliseconds(took[len(took)*99/100]), "p99-ms")
	b.ReportMetric(float64(lost), "lost")
}

func milliseconds(d time.Duration) float64 { return d.Seconds() * 1000 }

// benchWindow keeps a window of datagrams in flight. If no reply arrives within i2pdLossTimeout,
// the whole window counts as lost.
func (e *echoClient) benchWindow(b *testing.B) {
	b.SetBytes(i2pdPayload * i2pdBatch)
	returned, lost := 0, 0
	for b.Loop() {
		first := e.number + 1
		for settled, sent := 0, 0; settled < i2pdBatch; {
			if sent < i2pdBatch && sent-settled < i2pdWindow {
				e.send(b)
				sent++
				continue
			}
			switch got := e.receive(i2pdLossTimeout); {
			case got == 0:
				lost += sent - settled
				settled, first = sent, e.number+1
			case got >= first:
				settled++
				returned++
			}
		}
	}
	b.ReportMetric(float64(returned)/b.Elapsed().Seconds(), "packets/s")
	b.ReportMetric(float64(lost), "lost")
}
