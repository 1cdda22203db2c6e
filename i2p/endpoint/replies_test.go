package endpoint_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/internal/javasyn"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/test/testkit"
)

// A javaLink gives its SYNs the ResendDelay of Java I2P.
type javaLink struct {
	link
	origin *datagram.Origin
}

func (l javaLink) Send(to *streaming.Remote, fromPort, toPort uint16, packet []byte) error {
	var p streaming.Packet
	if p.Parse(packet) == nil && p.Flags&streaming.FlagSync != 0 {
		p.ResendDelay = javasyn.ResendDelay
		packet = testkit.Must(p.AppendSigned(nil, l.origin))
	}
	return l.link.Send(to, fromPort, toPort, packet)
}

func asJava(l link, origin *datagram.Origin) streaming.Link { return javaLink{l, origin} }

func newJavaVisit(t *testing.T, encryption i2p.CryptoType, loses func(size int) bool) *visit {
	v, _ := newVisitThrough(t, encryption, loses, asJava)
	return v
}

// newOneReplyVisit is like newJavaVisit, for a visitor that reads only the first reply to its handshake.
func newOneReplyVisit(t *testing.T, encryption i2p.CryptoType) *visit {
	var toSite *line
	var firstReplyAt time.Time
	loses := func(int) bool {
		if firstReplyAt.IsZero() {
			firstReplyAt = time.Now()
			return false
		}
		toSite.mu.Lock()
		defer toSite.mu.Unlock()
		isArrivedAnswer := func(m sentMessage) bool {
			return m.at.Sub(firstReplyAt) >= oneWayDelay && time.Since(m.at) >= oneWayDelay
		}
		return !slices.ContainsFunc(toSite.sent, isArrivedAnswer)
	}
	v, toSite := newVisitThrough(t, encryption, loses, asJava)
	return v
}

func TestFirstPageOfI2PPlus(t *testing.T) {
	for _, test := range []struct {
		size         int
		think, limit time.Duration
	}{
		{2000, 0, 1100 * time.Millisecond},
		{10_000, 0, 1100 * time.Millisecond},
		{33_000, 0, 2500 * time.Millisecond},
		{2000, 300 * time.Millisecond, 3 * time.Second},
		{33_000, 900 * time.Millisecond, 3500 * time.Millisecond},
	} {
		for _, encryption := range []i2p.CryptoType{i2p.CryptoX25519, i2p.CryptoMLKEM768} {
			synctest.Test(t, func(t *testing.T) {
				v := newOneReplyVisit(t, encryption)
				took := v.fetchSlow(test.size, test.think)
				if took > test.limit {
					t.Errorf("%+v, type %d: the page took %v", test, encryption, took)
				}
			})
		}
	}
}

// TestJavaVisitorGetsNoRepeats checks that a visitor which reads all replies needs one round trip, and costs no more
// than one on i2pd.
func TestJavaVisitorGetsNoRepeats(t *testing.T) {
	for _, think := range []time.Duration{0, 300 * time.Millisecond} {
		for _, size := range []int{2000, 10_000, 20_000, 30_000} {
			synctest.Test(t, func(t *testing.T) {
				java, i2pd := newJavaVisit(t, i2p.CryptoMLKEM768, nil), newVisit(t, i2p.CryptoMLKEM768, nil)
				took := java.fetchSlow(size, think)
				i2pd.fetchSlow(size, think)

				cost, limit := bytesOnWire(java.toVisitor.take()), bytesOnWire(i2pd.toVisitor.take())
				if took >= think+3*oneWayDelay || cost > limit {
					t.Errorf("%d bytes after %v took %v and %d bytes, want one round trip and at most %d", size, think, took, cost, limit)
				}
			})
		}
	}
}

// TestLostReplyToJavaCostsNoTimeout loses each reply in turn.
func TestLostReplyToJavaCostsNoTimeout(t *testing.T) {
	for _, size := range []int{10_000, 30_000} {
		for lost := 1; lost <= 3; lost++ {
			synctest.Test(t, func(t *testing.T) {
				count := 0
				v := newJavaVisit(t, i2p.CryptoMLKEM768, func(int) bool {
					count++
					return count == lost
				})
				if took := v.fetch(size); took > 2500*time.Millisecond {
					t.Errorf("%d bytes without message %d took %v, want at most 2.5 s", size, lost, took)
				}
			})
		}
	}
}
