package demo

import (
	"cmp"
	"context"
	"encoding/binary"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/payload"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/internal/syncs"
	"github.com/onelease/onelease/operator/demo/tally"
)

const (
	// remotesPerRouter is the number of visitors for each member.
	remotesPerRouter = 2
	// requestInterval is the time between one visitor's requests. With a merged LeaseSet, real
	// visitors were measured to lose more than 50 of 100 messages.
	requestInterval = 100 * time.Millisecond
	// firstRetryDelay is the delay before a first request is sent again.
	firstRetryDelay = 2 * time.Second
	// responseTimeout is how long a demo waits for the last datagrams at the end.
	responseTimeout = 3 * time.Second
	// echoPort is the port on which the service echoes datagrams.
	echoPort = 7
)

// A client is a visitor that sends requests and downloads concurrently.
type client struct {
	number   int
	remote   *simnet.Remote
	tally    *tally.Tally
	target   i2p.Destination // the Destination that it visits
	hash     i2p.Hash
	download *download
	prober   *prober // replaces download if a plugin serves
	// served is closed when the first datagram or stream has had a reply. Further requests and the download
	// wait for that, because a visitor that sends two first packets at once may start sessions with two
	// members, and alternate between them.
	served     chan struct{}
	servedOnce sync.Once
}

// newClient adds a visitor. It publishes its LeaseSet, as SAM programs do, unless cfg.Unpublished
// is set.
func (w *world) newClient(number int, cfg Config) *client {
	c := &client{number: number, tally: w.tally, target: w.dest, hash: w.dest.Hash(), served: make(chan struct{})}
	c.remote = w.network.NewRemote(simnet.RemoteConfig{
		Profile:   profile,
		Published: !cfg.Unpublished,
		Streams:   true,
		OnMessage: c.receive,
	})
	if w.probes != nil {
		c.prober = &prober{
			client: c,
			probes: w.probes,
			url:    "http://" + w.dest.Base32() + "/",
			port:   cmp.Or(uint16(cfg.PluginPort), downloadPort),
		}
		return c
	}
	c.download = &download{
		remote: c.remote,
		target: w.dest,
		seed:   cfg.Seed<<16 | uint64(number),
		size:   downloadRate * int64(cfg.For) / int64(time.Second),
	}
	return c
}

// sendRequests sends datagrams until ctx is canceled. The regular requests start once the first is
// answered. Visitors start at random times within a second.
func (c *client) sendRequests(ctx context.Context) {
	if !retry.Sleep(ctx, rand.N(time.Second)) {
		return
	}
	for !c.isServed() {
		c.sendRequest()
		select {
		case <-ctx.Done():
			return
		case <-c.served:
		case <-time.After(firstRetryDelay):
		}
	}
	ticker := time.NewTicker(requestInterval)
	defer ticker.Stop()
	for ctx.Err() == nil {
		c.sendRequest()
		select {
		case <-ctx.Done():
		case <-ticker.C:
		}
	}
}

func (c *client) isServed() bool { return syncs.IsClosed(c.served) }

// sendRequest sends one request: a datagram with its number. Send fails only if the visitor's own
// router is down, which does not happen here.
func (c *client) sendRequest() {
	number := c.tally.Send(c.number, time.Now())
	body := binary.BigEndian.AppendUint64(nil, uint64(number))
	keys := c.remote.Keys()
	packet, err := datagram.AppendDatagram1(nil, keys.Destination, keys, body)
	if err != nil {
		return
	}
	_ = c.remote.Send(c.hash, echoPort, echoPort, payload.ProtocolDatagram, packet)
}

// receive counts an answer. Other messages, such as pings, are not counted.
func (c *client) receive(m payload.Payload) {
	if m.Protocol != payload.ProtocolDatagram {
		return
	}
	d, err := datagram.ParseDatagram1(m.Data)
	if err != nil || len(d.Payload) != 8 {
		return
	}
	c.tally.Answer(c.number, int(binary.BigEndian.Uint64(d.Payload)))
	c.servedOnce.Do(func() { close(c.served) })
}
