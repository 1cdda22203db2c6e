package proxy

import (
	"log/slog"
	"net"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit"
)

// A oneDatagram is a port on which a visitor sends one datagram.
type oneDatagram struct {
	net.PacketConn
	sent   bool
	closed <-chan struct{}
}

func (c *oneDatagram) ReadFrom([]byte) (int, net.Addr, error) {
	if c.sent {
		<-c.closed
		return 0, nil, net.ErrClosed
	}
	c.sent = true
	return 1, &i2p.Addr{Port: 1000}, nil
}

// watchUDP starts a proxy for the target at address, and returns it and a function that awaits its next report.
func watchUDP(t *testing.T, address string) (*proxy, func() error) {
	p := testkit.Must((&Service{Target: "udp://" + address}).prepare())
	p.health.log = slog.New(slog.DiscardHandler)
	r := reporter{reports: make(chan error, 100)}
	go p.runUDPChecks(t.Context(), r)

	next := func() error {
		select {
		case err := <-r.reports:
			return err
		case <-time.After(testkit.HangLimit):
			t.Fatal("the proxy has reported no health")
			return nil
		}
	}
	testkit.Check(t, next())
	return p, next
}

func TestClosedUDPTargetIsUnhealthy(t *testing.T) {
	t.Parallel()
	// A connected socket holds the port, but the kernel refuses all other senders.
	holder := testkit.Must(net.Dial("udp", "127.0.0.1:9"))
	defer holder.Close()
	p, nextReport := watchUDP(t, holder.LocalAddr().String())

	go p.relay(t.Context(), &oneDatagram{closed: t.Context().Done()})
	if err := nextReport(); err == nil || !strings.Contains(err.Error(), "start it") {
		t.Fatalf("health with a closed port = %v, want an error with a fix", err)
	}
}

func TestUDPTargetRecovers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, nextReport := watchUDP(t, "127.0.0.1:9")
		for name, test := range map[string]struct {
			replies bool
			want    time.Duration
		}{
			"after a reply":    {true, udpCheckInterval},
			"without visitors": {false, refusalLifetime - udpCheckInterval},
		} {
			p.health.refusal.note(&net.OpError{Op: "read", Err: syscall.ECONNREFUSED})
			if nextReport() == nil {
				t.Fatalf("%s: health after a refusal is nil, want an error", name)
			}

			start := time.Now()
			if test.replies {
				p.health.refusal.note(nil)
			}
			if err := nextReport(); err != nil || time.Since(start) != test.want {
				t.Errorf("%s: health = %v after %v, want nil after %v", name, err, time.Since(start), test.want)
			}
		}
	})
}

// TestVisitorCannotFailUDPTarget has a visitor whose datagram cannot be passed on to a working target.
func TestVisitorCannotFailUDPTarget(t *testing.T) {
	var refusal lastRefusal
	refusal.note(&net.OpError{Op: "write", Err: syscall.EMSGSIZE})
	if err := refusal.current(); err != nil {
		t.Errorf("health after a visitor's failure = %v, want nil", err)
	}
}
