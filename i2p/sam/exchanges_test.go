package sam

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
)

// An exchangeTest is a Server with three local backends, and a peer.
type exchangeTest struct {
	*testing.T
	server   *Server
	backends map[string]*Local
	peer     caller
	// assigned is the backend that gets the peer's unsolicited datagrams, and other is one that does not.
	assigned, other string
}

func inExchangeTest(t *testing.T, name string, test func(*exchangeTest)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			x := &exchangeTest{T: t, server: newNamedServer(t, newFakeRouter(t)), backends: map[string]*Local{}, peer: newCaller(t)}
			for _, name := range []string{"a", "b", "c"} {
				local, err := x.server.AttachLocal(name, false, func(Packet) {})
				if err != nil {
					t.Fatal(err)
				}
				local.SetPortShare(1, true, nil)
				x.backends[name] = local
			}
			x.assigned = x.receiver(7)
			x.other = map[string]string{"a": "b", "b": "c", "c": "a"}[x.assigned]
			test(x)
		})
	})
}

func (x *exchangeTest) send(backend string, fromPort uint16) {
	x.backends[backend].Sending(Packet{Protocol: ProtocolDatagram, FromPort: fromPort, ToPort: 19}, x.peer.Destination.Hash())
}

// receiver returns the backend that gets the peer's next datagram to a port.
func (x *exchangeTest) receiver(port uint16) string {
	p := x.peer.datagram(x)
	p.FromPort, p.ToPort = 19, port
	return receiverOf(x.server, p)
}

func (x *exchangeTest) wantReceiver(port uint16, want string) {
	x.Helper()
	if got := x.receiver(port); got != want {
		x.Errorf("datagram to port %d went to %q, want %q", port, got, want)
	}
}

func TestRepliesReachTheAsker(t *testing.T) {
	inExchangeTest(t, "own ports", func(x *exchangeTest) {
		ports := map[string]uint16{"a": 1, "b": 2, "c": 3}
		for name, port := range ports {
			x.send(name, port)
		}
		for name, port := range ports {
			x.wantReceiver(port, name)
			if got := receiverOf(x.server, Packet{Protocol: ProtocolRaw, FromPort: 19, ToPort: port, Data: []byte("x")}); got != name {
				x.Errorf("raw reply went to %q, want %q", got, name)
			}
		}
		x.wantReceiver(7, x.assigned)
	})
	inExchangeTest(t, "same ports", func(x *exchangeTest) {
		for _, name := range []string{"a", "b", "c", "a"} {
			x.send(name, 7)
			x.wantReceiver(7, name)
		}
	})
	inExchangeTest(t, "expiry", func(x *exchangeTest) {
		x.send(x.other, 7)
		time.Sleep(exchangeLifetime - time.Second)
		x.wantReceiver(7, x.other)
		time.Sleep(time.Second)
		x.wantReceiver(7, x.assigned)
	})
	inExchangeTest(t, "lost asker", func(x *exchangeTest) {
		x.send(x.other, 7)
		x.backends[x.other].Close()
		x.wantReceiver(7, x.assigned)
	})
	inExchangeTest(t, "bounded", func(x *exchangeTest) {
		for n := range 5 * exchangeCacheSize {
			x.backends["a"].Sending(Packet{Protocol: ProtocolDatagram}, i2p.Hash{byte(n), byte(n >> 8), byte(n >> 16)})
		}
		if n := x.server.exchanges.recent.Len(); n < exchangeCacheSize || n > 2*exchangeCacheSize {
			x.Errorf("entries = %d, want %d to twice that", n, exchangeCacheSize)
		}
	})
}

// TestAnswersDoNotHoldVisitors checks that a backend that leaves service loses its visitors although
// it has answered them, and that it can still ask.
func TestAnswersDoNotHoldVisitors(t *testing.T) {
	for name, leave := range map[string]func(*Local){
		"drained":     func(l *Local) { l.SetPortShare(0, true, nil) },
		"unhealthy":   func(l *Local) { l.SetPortShare(1, false, nil) },
		"port closed": func(l *Local) { l.SetPortShare(1, true, map[uint16]bool{80: true}) },
	} {
		inExchangeTest(t, name, func(x *exchangeTest) {
			x.backends[x.assigned].SetPortShare(1, true, map[uint16]bool{7: true, 80: true})
			x.send(x.assigned, 7)
			leave(x.backends[x.assigned])
			time.Sleep(lateAnswerTime)
			x.send(x.assigned, 7)
			time.Sleep(time.Second)
			if got := x.receiver(7); got == x.assigned || got == "" {
				x.Errorf("visitor went to %q, want a backend in service", got)
			}

			x.send(x.assigned, 8)
			x.wantReceiver(8, x.assigned)
		})
	}
}
