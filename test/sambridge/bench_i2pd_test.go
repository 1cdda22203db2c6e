package sambridge

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/plugins/sambridge"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/i2pd/samclient"
	"github.com/onelease/onelease/test/streamservice"
)

// The routers' roles. The first ones are floodfills, one hosts the far end, one publishes and three
// serve. The stock bridge belongs to the first serving router.
const (
	floodfills = 6
	farRouter  = 6
	publisher  = 7
)

var members = []int{8, 9, 10}

// benchRounds is the number of turns that each bridge gets in one iteration, so that background
// load affects all of them equally.
const benchRounds = 3

// sessionParams are the options of all sessions. They select short tunnels, which build quickly.
var sessionParams = []string{
	"inbound.length=1", "outbound.length=1", "inbound.quantity=3", "outbound.quantity=3", "i2cp.leaseSetEncType=4",
}

// BenchmarkSAM compares three bridges on the same routers at the same time: a stock router's own,
// ours on that router alone, and ours on three routers. The far end is always the stock bridge of
// another router.
func BenchmarkSAM(b *testing.B) {
	routers := i2pd.Start(b, i2pd.Config{Routers: 11, Floodfills: floodfills})
	far := startFar(b, routers)
	sides := startSides(b, routers)
	sides.openStreams(b, far)
	b.Run("Streams", func(b *testing.B) { sides.benchStreams(b, far) })
	for _, d := range datagramModes {
		b.Run(d.name, func(b *testing.B) { sides.benchDatagrams(b, far, d) })
	}
}

// A benchBridge is a bridge under measurement, with its open sessions.
type benchBridge struct {
	name    string
	bridge  string // host:port
	udp     string // host:port for datagrams
	streams *samclient.Streams
	// sessions holds one session for each round, because tunnel speed varies randomly. streams is
	// the session of the current round.
	sessions [benchRounds]*samclient.Streams
}

// benchBridges are the bridges being compared. The first is the baseline.
type benchBridges []*benchBridge

func startSides(b *testing.B, routers *i2pd.Network) benchBridges {
	stock := routers.Router(members[0])
	both := routerAt(routers, members[0], true, true)
	three := []onelease.Router{routerAt(routers, publisher, false, true)}
	for _, i := range members {
		three = append(three, routerAt(routers, i, true, false))
	}
	return benchBridges{
		{name: "i2pd", bridge: stock.SAMAddr(), udp: stock.SAMUDPAddr()},
		startOurs(b, "one", []onelease.Router{both}, 1),
		startOurs(b, "three", three, len(members)),
	}
}

// routerAt returns the configuration of router i for our bridge.
func routerAt(routers *i2pd.Network, i int, member, publisher bool) onelease.Router {
	r := onelease.Router{
		Name: fmt.Sprintf("i2pd-%d", i), Addr: routers.Router(i).I2CPAddr(), Member: member, Publisher: publisher, DontPublish: frontend.Normal,
	}
	if i2pd.InvertsDontPublish(routers.Version) {
		r.DontPublish = frontend.Inverted
	}
	return r
}

// startOurs runs our bridge in this process until the benchmark finishes. Its clients run in this
// process too, as do those of every other bridge.
func startOurs(b *testing.B, name string, routers []onelease.Router, members int) *benchBridge {
	b.Helper()
	log := slog.New(slog.NewTextHandler(b.Output(), &slog.HandlerOptions{Level: slog.LevelError}))
	hosting, err := onelease.NewHosting(onelease.HostingConfig{Routers: routers, Members: members, Policy: policy(), Logger: log})
	if err != nil {
		b.Fatal(err)
	}
	cfg, err := processConfig{}.listen(hosting)
	if err != nil {
		b.Fatal(err)
	}
	cfg.Logger = log
	bridge, err := sambridge.New(*cfg)
	if err != nil {
		b.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- bridge.Run(ctx) }()
	b.Cleanup(func() {
		cancel()
		if err := errors.Join(<-done, hosting.Close()); err != nil {
			b.Error(err)
		}
	})
	return &benchBridge{name: name, bridge: cfg.Listeners[0].Addr().String(), udp: cfg.Packets.LocalAddr().String()}
}

// A benchServer is the far end of all measurements. It serves streams and echoes datagrams.
type benchServer struct {
	routers *i2pd.Network
	streams string // Destination of the stream service, in I2P base64
}

func startFar(b *testing.B, routers *i2pd.Network) *benchServer {
	streams, err := openStreams(b, routers.Router(farRouter).SAMAddr())
	if err != nil {
		b.Fatal(err)
	}
	ln, err := streams.Listen(b.Context())
	if err != nil {
		b.Fatal(err)
	}
	server := streamservice.NewServer()
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(ln) })
	b.Cleanup(func() { ln.Close(); serving.Wait() })
	return &benchServer{routers: routers, streams: streams.Destination()}
}

// openStreams opens a session that is closed when the test finishes.
func openStreams(tb testing.TB, bridge string) (*samclient.Streams, error) {
	ctx, cancel := context.WithTimeout(tb.Context(), 90*time.Second)
	defer cancel()
	streams, err := samclient.OpenStreams(ctx, bridge, samclient.Options{Params: sessionParams})
	if err == nil {
		tb.Cleanup(func() { streams.Close() })
	}
	return streams, err
}

// openStreams opens each side's sessions and waits until each has completed one request.
func (s benchBridges) openStreams(b *testing.B, f *benchServer) {
	s.each(b, func(side *benchBridge) error {
		var group errgroup.Group
		for i := range side.sessions {
			group.Go(func() (err error) {
				side.sessions[i], err = openStreams(b, side.bridge)
				if err != nil {
					return err
				}
				return samclient.Until(b.Context(), 2*time.Minute, func() error {
					return get(b.Context(), side.sessions[i], f, 1000)
				})
			})
		}
		return group.Wait()
	})
}

// each calls do for all sides concurrently.
func (s benchBridges) each(b *testing.B, do func(*benchBridge) error) {
	b.Helper()
	errs := make([]error, len(s))
	var wg sync.WaitGroup
	for i, side := range s {
		wg.Go(func() { errs[i] = do(side) })
	}
	wg.Wait()
	for i, err := range errs {
		if err != nil {
			b.Fatalf("%s: %v", s[i].name, err)
		}
	}
}

// dial opens a stream to the far end with a deadline of one minute.
func dial(ctx context.Context, s *samclient.Streams, f *benchServer) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	conn, err := s.Dial(ctx, f.streams)
	if err == nil {
		err = conn.SetDeadline(time.Now().Add(time.Minute))
	}
	return conn, err
}

// A measurement measures one bridge once and returns the result.
type measurement func(*benchBridge) (float64, error)

// compare measures the sides in turns, and reports each side's median and its ratio to the first
// side's. If less is set, lower values are better and the ratio is inverted, so a ratio above 1
// always beats i2pd.
func (s benchBridges) compare(b *testing.B, unit string, less bool, measure measurement) {
	b.Helper()
	all := make([][]float64, len(s))
	for b.Loop() {
		for round := range benchRounds {
			for i, side := range s {
				side.streams = side.sessions[round]
				v, err := measure(side)
				if err != nil {
					b.Fatalf("%s: %v", side.name, err)
				}
				all[i] = append(all[i], v)
			}
		}
	}
	s.report(b, unit, less, all)
}

func (s benchBridges) report(b *testing.B, unit string, less bool, all [][]float64) {
	b.ReportMetric(0, "ns/op") // meaningless, because it sums over all sides
	for i, side := range s {
		b.Logf("%s: %.4g", side.name, all[i])
		b.ReportMetric(median(all[i]), side.name+"-"+unit)
		if ratio := median(all[i]) / median(all[0]); i > 0 {
			if less {
				ratio = 1 / ratio
			}
			b.ReportMetric(ratio, side.name+"/"+s[0].name)
		}
	}
}

// median sorts values and returns the median.
func median(values []float64) float64 {
	slices.Sort(values)
	return values[len(values)/2]
}
