package frontend

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/test/testkit/tcptest"
)

// TestRetransmissionsAreNoFailure checks that the connection to a distant router or leader survives
// retransmissions, but not a long silence.
func TestRetransmissionsAreNoFailure(t *testing.T) {
	for name, addLatency := range map[string]func(*Config, *tcptest.Path){
		"router": func(cfg *Config, path *tcptest.Path) {
			dial := cfg.Router.Dial
			cfg.Router.Dial = func(ctx context.Context) (net.Conn, error) { return path.Connect(dial(ctx)) }
		},
		"leader": func(cfg *Config, path *tcptest.Path) {
			dial := cfg.Control.Dial
			cfg.Control.Dial = func(ctx context.Context, addr string) (net.Conn, error) { return path.Connect(dial(ctx, addr)) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			path := &tcptest.Path{RoundTrip: 300 * time.Millisecond}
			inWorld(t, simnet.I2PD258, func(cfg *Config) { addLatency(cfg, path) }, func(w *world) {
				time.Sleep(time.Minute)
				before := path.Connections()
				path.Lose(3)
				time.Sleep(10 * time.Second)
				if path.Connections() != before {
					w.t.Error("frontend reconnected after three retransmissions, want the connection kept")
				}
				path.Lose(4)
				time.Sleep(time.Minute)
				if path.Connections() == before {
					w.t.Error("frontend did not reconnect after 7.5 s of silence")
				}
			})
		})
	}
}
