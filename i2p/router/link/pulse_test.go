package link

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/lib/liveness"
)

// rig is a session with a router that is nothing but its end of the connection, in time that the
// test has for itself.
type rig struct {
	*Session
	wire *wire
	runs chan struct{} // empty while the router hangs
	done chan struct{}
	slow time.Duration // an answer takes up to that
	old  bool          // an earlier version
}

func newRig(t *testing.T, slow time.Duration, old bool) *rig {
	here, there := net.Pipe()
	r := &rig{wire: newWire(there), runs: make(chan struct{}, 1), done: make(chan struct{}), slow: slow, old: old}
	r.runs <- struct{}{}
	go r.serve()
	go r.beat()
	conn := NewConn(here)
	t.Cleanup(func() {
		close(r.done)
		r.wire.close()
		conn.Close()
	})
	var err error
	if r.Session, err = conn.Open(t.Context(), Config{}); err != nil {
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
		case kind == framePing && !r.old:
			r.sleep(r.slow/2 + rand.N(r.slow/2+1))
			_ = r.wire.write(framePing, 0, body)
		}
		r.runs <- struct{}{}
	}
}

func (r *rig) beat() {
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

// send sends messages all the time until there is news of the router, and returns that.
func (r *rig) send(ctx context.Context) (doubted bool, err error) {
	for {
		_ = r.Send(i2p.Lease{End: time.Now()}, 0, make([]byte, 1000))
		select {
		case doubted := <-r.Doubts():
			return doubted, nil
		case <-r.Done():
			return false, r.Err()
		case <-ctx.Done():
			return false, context.Cause(ctx)
		case <-time.After(10 * time.Millisecond):
		}
	}
}

// A router that hangs is doubted long before it is given up, and no longer once it answers. One that
// is slow is not.
func TestDoubts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 80*time.Millisecond, false)
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		if doubted, err := r.send(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("a slow router: doubted %v, %v", doubted, err)
		}
		<-r.runs
		hangs := time.Now()
		if doubted, err := r.send(t.Context()); !doubted || time.Since(hangs) > 1100*time.Millisecond {
			t.Errorf("a router hangs: after %v doubted %v, %v", time.Since(hangs), doubted, err)
		}
		r.runs <- struct{}{}
		if doubted, err := r.send(t.Context()); doubted || err != nil {
			t.Errorf("the router goes on: doubted %v, %v", doubted, err)
		}
		<-r.runs
		hangs = time.Now()
		if doubted, err := r.send(t.Context()); !doubted || time.Since(hangs) < 1200*time.Millisecond {
			t.Errorf("it hangs again after a false alarm: after %v doubted %v, %v", time.Since(hangs), doubted, err)
		}
		if _, err := r.send(t.Context()); !errors.Is(err, ErrSilent) {
			t.Errorf("it stays so: %v, want ErrSilent", err)
		}
		r.runs <- struct{}{}
	})
}

// Earlier versions of the router answer no ping, and are given up only.
func TestNoDoubtWithoutAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, true)
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		if doubted, err := r.send(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("doubted %v, %v", doubted, err)
		}
		<-r.runs
		if doubted, err := r.send(t.Context()); !errors.Is(err, ErrSilent) {
			t.Errorf("it hangs: doubted %v, %v, want ErrSilent", doubted, err)
		}
		r.runs <- struct{}{}
	})
}

// One or two TCP retransmissions of a segment raise no suspicion, and four lose no router.
func TestRetransmissionIsNoFailure(t *testing.T) {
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
					if suspected, _ := r.send(ctx); suspected && losses <= 2 || r.Err() != nil {
						t.Fatalf("round trip %v, %d losses in a row: suspected %v, error %v", roundTrip, losses, suspected, r.Err())
					}
				}
				cancel()
			}
		})
	}
}
