package simnet_test

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/i2cp"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/internal/testkit"
)

// TestStarvedRouterIsNotLost checks that a client keeps its session with a simulated router whose
// replies are late, and gives up one that is frozen.
func TestStarvedRouterIsNotLost(t *testing.T) {
	inNetwork(t, simnet.JavaI2P, func(t *testing.T, _ *simnet.Network, r *simnet.Router) {
		keys := testkit.Keys(t)
		var starved atomic.Bool
		sessions := sessionEnds{make(chan error, 10)}
		client := i2cp.New(i2cp.Config{
			Addr: "router",
			Dial: func(ctx context.Context) (net.Conn, error) {
				conn, err := r.DialI2CP(ctx)
				if err != nil {
					return nil, err
				}
				return starvedConn{conn.(simulatedConn), &starved}, nil
			},
			SignedConfig: func(context.Context) ([]byte, error) {
				return i2cp.BuildSessionConfig(keys, keys.Destination, i2cp.SessionOptions(), time.Now())
			},
		}, sessions)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- client.Run(ctx) }()
		defer func() {
			cancel()
			<-done
		}()

		time.Sleep(time.Second)
		starved.Store(true)
		time.Sleep(5 * time.Second)
		if len(sessions.errs) > 0 {
			t.Fatalf("the session with a starved router ended: %v", <-sessions.errs)
		}
		r.Freeze()
		time.Sleep(2 * time.Second)
		if len(sessions.errs) == 0 {
			t.Fatal("the session with a frozen router is still open after 2s")
		}
		if err := <-sessions.errs; !errors.Is(err, i2cp.ErrUnresponsive) {
			t.Errorf("the session ended with %v, want ErrUnresponsive", err)
		}
	})
}

type simulatedConn interface {
	net.Conn
	RouterIsRunning() bool
}

// A starvedConn withholds writes from the router while starved is set.
type starvedConn struct {
	simulatedConn
	starved *atomic.Bool
}

func (c starvedConn) Write(b []byte) (int, error) {
	if c.starved.Load() {
		return len(b), nil
	}
	return c.simulatedConn.Write(b)
}

// sessionEnds is an i2cp.Handler that records why sessions end.
type sessionEnds struct{ errs chan error }

func (s sessionEnds) SessionDown(err error)           { s.errs <- err }
func (sessionEnds) SessionUp()                        {}
func (sessionEnds) LeasesRequested([]i2p.Lease)       {}
func (sessionEnds) Message(i2cp.Payload)              {}
func (sessionEnds) MessageStatus(uint32, i2cp.Status) {}
