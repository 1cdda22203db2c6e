package samconform

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/plugins/sambridge"
	"github.com/onelease/onelease/test/embedded"
	"github.com/onelease/onelease/test/switches"
)

// ours caches the results of our own bridge, which several tests use.
var ours struct {
	once    sync.Once
	results []result
}

// TestOnelease runs the suite against our bridge on the embedded network, and checks that it passes
// every row.
func TestOnelease(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	for _, r := range runOnOurs(t) {
		t.Run(r.row.section+": "+r.row.description, func(t *testing.T) {
			switch {
			case r.failure != "":
				t.Error(r.failure)
			case r.skipped != "":
				t.Error("row skipped: " + r.skipped)
			}
		})
	}
}

// runOnOurs runs the suite against our bridge, once, and returns the results.
func runOnOurs(t *testing.T) []result {
	ours.once.Do(func() {
		begin := time.Now()
		target := startOurs(t)
		ours.results = runAll(t.Context(), target, selectedRows(t), 12)
		t.Logf("our bridge: %s, all in %.1f s", summary(ours.results), time.Since(begin).Seconds())
	})
	return ours.results
}

// host is a name in the embedded routers' address books.
const host = "conform.i2p"

// startOurs starts our main bridge, and three more for authorization, TLS and short timeouts. The
// routers use the Java profile because, unlike i2pd, Java accepts offline-signed keys and does not
// drop the raw datagrams that follow the first before any reply.
func startOurs(t *testing.T) *target {
	certificate, err := selfSigned()
	if err != nil {
		t.Fatal(err)
	}
	hosting, packets := newHosting(t), listenPackets(t)
	return &target{
		name: "Onelease", version: "3.3", host: host, certificate: certificate, udp: packets.LocalAddr().String(),
		tcp:              startBridge(t, sambridge.Config{Hosting: hosting, Packets: packets, ForwardTLS: tlsConfigTrusting(certificate)}),
		authAddr:         startBridge(t, sambridge.Config{Hosting: hosting}),
		tls:              startBridge(t, sambridge.Config{Hosting: hosting, TLS: &tls.Config{Certificates: []tls.Certificate{certificate}}}),
		shortTimeoutAddr: startBridge(t, sambridge.Config{Hosting: hosting, Limits: sambridge.Limits{HelloTime: time.Second}}),
		// A passing run never waits for these timeouts. They are long because the routers appear
		// lost if the machine stalls for two seconds, and a visitor's session cannot be migrated
		// until it is two minutes old.
		localTimeout: 15 * time.Second, tunnelTimeout: 3 * time.Minute, deliveryTimeout: 3 * time.Minute, resendInterval: 500 * time.Millisecond,
	}
}

func newHosting(t *testing.T) *onelease.Hosting {
	network := embedded.Start(embedded.Config{Profile: simnet.JavaI2P, Names: []string{host}})
	t.Cleanup(network.Close)
	hosting, err := onelease.NewHosting(onelease.HostingConfig{Routers: network.Routers(), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { hosting.Close() })
	return hosting
}

func tlsConfigTrusting(certificate tls.Certificate) *tls.Config {
	pool := x509.NewCertPool()
	pool.AddCert(certificate.Leaf)
	return &tls.Config{RootCAs: pool}
}

func listenPackets(t *testing.T) net.PacketConn {
	packets, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return packets
}

// startBridge runs a bridge until the test finishes, and returns its address.
func startBridge(t *testing.T, cfg sambridge.Config) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	cfg.Listeners, cfg.Logger = []net.Listener{listener}, slog.New(slog.DiscardHandler)
	bridge, err := sambridge.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- bridge.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		<-done
	})
	return listener.Addr().String()
}
