package node_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p"
	echoservice "github.com/onelease/onelease/plugins/echo"
	"github.com/onelease/onelease/test/embedded"
	"github.com/onelease/onelease/test/testkit"
)

// startOnEmbedded starts a Node on simulated stock routers, and waits until it is ready.
func startOnEmbedded(t *testing.T, network *embedded.Network, config onelease.Config) *onelease.Node {
	config.Routers = network.Routers()
	config.Logger = slog.New(slog.DiscardHandler)
	node := testkit.Must(onelease.Start(config))
	t.Cleanup(func() { node.Close() })
	testkit.Check(t, node.Ready(t.Context()))
	return node
}

// holdStreams accepts streams, and never closes them.
func holdStreams(_ context.Context, ln net.Listener) error {
	for {
		if _, err := ln.Accept(); err != nil {
			return err
		}
	}
}

// TestCloseWaitsForServiceStreams checks which open streams delay a stop.
func TestCloseWaitsForServiceStreams(t *testing.T) {
	const servicePort, programPort = 1, 2
	for port, want := range map[int]time.Duration{servicePort: 30 * time.Second, programPort: 0} {
		synctest.Test(t, func(t *testing.T) {
			network := embedded.Start(embedded.Config{})
			t.Cleanup(network.Close)
			node := startOnEmbedded(t, network, onelease.Config{Service: backend.Listener(servicePort, holdStreams)})
			go holdStreams(t.Context(), testkit.Must(node.Listen(programPort)))
			testkit.Must(node.DialContext(t.Context(), "i2p", fmt.Sprint(node.Address(), ":", port)))
			synctest.Wait()

			start := time.Now()
			wantErr := map[int]error{servicePort: onelease.ErrPatience}[port]
			if err := node.Close(); !errors.Is(err, wantErr) {
				t.Errorf("Close with a stream to port %d = %v, want %v", port, err, wantErr)
			}
			if took := time.Since(start); (took - want).Abs() > 2*time.Second {
				t.Errorf("Close with both ends of a stream to port %d took %v, want %v", port, took, want)
			}
		})
	}
}

// TestRepliesOnStockRouters checks that each backend behind two frontends gets the replies to its datagrams.
func TestRepliesOnStockRouters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := embedded.Start(embedded.Config{})
		t.Cleanup(network.Close)
		peer := startOnEmbedded(t, network, onelease.Config{Service: echoservice.Service{Port: 19}})
		var backends []assembly.Backend
		for _, name := range []string{"a", "b", "c"} {
			backends = append(backends, assembly.Backend{Name: name, Service: backend.Listener(80, holdStreams)})
		}
		spec := testkit.Must(assembly.SpecOf(&onelease.Config{Routers: network.Routers(), Service: backends[0].Service, Logger: slog.New(slog.DiscardHandler)}))
		spec.Backends = backends
		site := testkit.Must(assembly.Start(spec))
		t.Cleanup(func() { site.Close() })
		testkit.Check(t, site.Ready(t.Context()))

		for i, b := range backends {
			conn := testkit.Must(site.Backend(b.Name).ListenPacket(backend.Datagram2, uint16(7000+i)))
			replies := 0
			for range 10 {
				conn.SetDeadline(time.Now().Add(10 * time.Second))
				testkit.Must(conn.WriteTo([]byte("question"), i2p.NewAddr(peer.Destination(), 19)))
				if _, _, err := conn.ReadFrom(make([]byte, 100)); err == nil {
					replies++
				}
			}
			if replies != 10 {
				t.Errorf("backend %s received %d replies, want 10", b.Name, replies)
			}
		}
	})
}
