package link

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/liveness"
	"github.com/onelease/onelease/test/switches"
)

// A rig is a session with a fake router that implements only the router's end of the link protocol.
// It runs on virtual time.
type rig struct {
	*Session
	wire         *wire
	runs         chan struct{} // empty while the router hangs
	done         chan struct{}
	maxDelay     time.Duration // maximum delay of a reply
	ignoresPings bool
}

func newRig(t *testing.T, slow time.Duration, ignoresPings bool) *rig {
	clientConn, routerConn := net.Pipe()
	r := &rig{wire: newWire(routerConn), runs: make(chan struct{}, 1), done: make(chan struct{}), maxDelay: slow, ignoresPings: ignoresPings}
	r.runs <- struct{}{}
	go r.serve()
	go r.sendKeepalives()
	conn := NewConn(clientConn)
	t.Cleanup(func() {
		close(r.done)
		r.wire.close()
		conn.Close()
	})
	var err error
	r.Session, err = conn.Open(t.Context(), Config{})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func (r *rig) serve() {
	for {
		kind, number, body, err := r.wire.read()
		if err != nil {
			return
		}
		<-r.runs
		switch {
		case kind == frameOpen:
			_ = r.wire.writeJSON(frameOpened, number, openReply{Version: version, Router: make([]byte, i2p.HashSize)})
			_ = r.wire.write(frameTunnels, number, []byte{1})
		case kind == framePing && !r.ignoresPings:
			r.sleep(r.maxDelay/2 + rand.N(r.maxDelay/2+1))
			_ = r.wire.write(framePing, 0, body)
		}
		r.runs <- struct{}{}
	}
}

func (r *rig) sendKeepalives() {
	for r.sleep(aliveInterval) {
		<-r.runs
		_ = r.wire.write(frameAlive, 0)
		r.runs <- struct{}{}
	}
}

func (r *rig) sleep(d time.Duration) bool {
	select {
	case <-r.done:
		return false
	case <-time.After(d):
		return true
	}
}

// send sends messages continuously until the router's state changes, and returns the change.
func (r *rig) send(ctx context.Context) (suspected bool, err error) {
	for {
		_ = r.Send(i2p.Lease{End: time.Now()}, 0, make([]byte, 1000))
		select {
		case suspected := <-r.Doubts():
			return suspected, nil
		case <-r.Done():
			return false, r.Err()
		case <-ctx.Done():
			return false, context.Cause(ctx)
		case <-time.After(10 * time.Millisecond):
		}
	}
}

// TestDoubts checks that a hung router is suspected long before it is declared lost, that the
// suspicion is lifted once it responds, and that a slow router is not suspected.
func TestDoubts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 80*time.Millisecond, false)
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		if suspected, err := r.send(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("slow router: suspected = %v, error %v; want no change", suspected, err)
		}
		<-r.runs
		hungAt := time.Now()
		if suspected, err := r.send(t.Context()); !suspected || time.Since(hungAt) > 1100*time.Millisecond {
			t.Errorf("hung router: after %v, suspected = %v, error %v; want a suspicion within 1.1s", time.Since(hungAt), suspected, err)
		}
		r.runs <- struct{}{}
		if suspected, err := r.send(t.Context()); suspected || err != nil {
			t.Errorf("recovered router: suspected = %v, error %v; want the suspicion lifted", suspected, err)
		}
		<-r.runs
		hungAt = time.Now()
		if suspected, err := r.send(t.Context()); !suspected || time.Since(hungAt) < 1200*time.Millisecond {
			t.Errorf("hang after a false alarm: after %v, suspected = %v, error %v; want a suspicion after at least 1.2s", time.Since(hungAt), suspected, err)
		}
		if _, err := r.send(t.Context()); !errors.Is(err, ErrSilent) {
			t.Errorf("router that stays hung: error %v, want ErrSilent", err)
		}
		r.runs <- struct{}{}
	})
}

// TestNoDoubtWithoutAnswers checks that a router that has never answered
// a ping is never suspected, but is declared lost when it hangs.
func TestNoDoubtWithoutAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, true)
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		if suspected, err := r.send(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("running router: suspected = %v, error %v; want no change", suspected, err)
		}
		<-r.runs
		if suspected, err := r.send(t.Context()); !errors.Is(err, ErrSilent) {
			t.Errorf("hung router: suspected = %v, error %v; want ErrSilent", suspected, err)
		}
		r.runs <- struct{}{}
	})
}

// TestRetransmissionIsNoFailure checks that the router is not suspected after one or two TCP
// retransmissions of a segment, and is not declared lost after four.
func TestRetransmissionIsNoFailure(t *testing.T) {
	switches.SkipUnlessSlow(t)
	for _, roundTrip := range []time.Duration{time.Millisecond, 60 * time.Millisecond, 160 * time.Millisecond, 400 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, roundTrip, false)
			for _, losses := range []int{1, 2, 1, 2, 4} {
				time.AfterFunc(20*time.Second, func() {
					<-r.runs
					r.sleep((1<<losses-1)*(roundTrip/2+liveness.MinRetransmission) - liveness.CheckInterval)
					r.runs <- struct{}{}
				})
				ctx, cancel := context.WithTimeout(t.Context(), 40*time.Second)
				for ctx.Err() == nil {
					if suspected, _ := r.send(ctx); (suspected && losses <= 2) || r.Err() != nil {
						t.Fatalf("round trip %v, %d losses in a row: suspected = %v, error %v; want no error, and no suspicion for up to 2 losses", roundTrip, losses, suspected, r.Err())
					}
				}
				cancel()
			}
		})
	}
}

// TestRouterThatIgnoresOrders opens a session on a router that is too old to supply tunnels, and would list none.
func TestRouterThatIgnoresOrders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, false)
		_, err := r.conn.Open(t.Context(), Config{Supplying: true})
		if err == nil || !strings.Contains(err.Error(), "to 0.13 first") {
			t.Errorf("Open = %v, want a refusal with the remedy", err)
		}
	})
}
