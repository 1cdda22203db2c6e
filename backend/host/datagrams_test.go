package host

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/sam"
)

// A tapRecorder records the messages that Taps receive, as strings.
type tapRecorder struct{ got []string }

func (g *tapRecorder) tap(t *testing.T, h *Host, name string, m Match) (stop func()) {
	t.Helper()
	stop, err := h.Tap(m, func(m Message) {
		peer := "nobody"
		if m.Peer != nil {
			peer = m.Peer.String()
		}
		g.got = append(g.got, fmt.Sprintf("%s: %s %v %d %d>%d %s", name, m.Data, m.Kind, m.Protocol, m.FromPort, m.ToPort, peer))
	})
	if err != nil {
		t.Fatal(err)
	}
	return stop
}

func TestTapsAreFoundFromExactToAny(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, nil)
		defer r.stop()
		remote := r.remote()
		var got tapRecorder
		got.tap(t, r.host, "exact", Match{Kind: backend.Raw, Protocol: 18, Port: 7})
		got.tap(t, r.host, "protocol", Match{Kind: backend.Raw, Protocol: 18})
		got.tap(t, r.host, "port", Match{Kind: backend.Raw, Port: 7})
		stop := got.tap(t, r.host, "any", Match{Kind: backend.Raw})
		got.tap(t, r.host, "signed", Match{Kind: backend.Datagram, Port: 7})
		packet := func(protocol uint8, port uint16) sam.Packet {
			return sam.Packet{FromPort: 3, ToPort: port, Protocol: protocol, Data: []byte("x")}
		}
		for _, p := range []sam.Packet{
			packet(18, 7), packet(18, 8), packet(200, 7), packet(0, 8), packet(255, 9),
			remote.Datagram(7, "y"), packet(17, 7),
		} {
			r.frontends[0].Deliver(p)
			synctest.Wait()
		}
		stop()
		r.frontends[0].Deliver(packet(200, 8))
		synctest.Wait()
		want := []string{
			"exact: x raw 18 3>7 nobody", "protocol: x raw 18 3>8 nobody", "port: x raw 200 3>7 nobody",
			"any: x raw 0 3>8 nobody", "any: x raw 255 3>9 nobody",
			"signed: y datagram 17 1000>7 " + i2p.NewAddr(remote.Destination, 1000).String(),
		}
		if !slices.Equal(got.got, want) {
			t.Errorf("messages = %q\nwant %q", got.got, want)
		}
		if s := r.host.Stats(); s.Invalid != 1 || s.Unclaimed != 1 {
			t.Errorf("%d invalid, %d unclaimed, want 1 each", s.Invalid, s.Unclaimed)
		}
	})
}

// TestRawTapOfAnotherProtocol checks that a raw Tap on another kind's protocol receives the whole
// packet.
func TestRawTapOfAnotherProtocol(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, nil)
		defer r.stop()
		var got []byte
		if _, err := r.host.Tap(Match{Kind: backend.Raw, Protocol: 17}, func(m Message) { got = bytes.Clone(m.Data) }); err != nil {
			t.Fatal(err)
		}
		p := r.remote().Datagram(7, "x")
		r.frontends[0].Deliver(p)
		synctest.Wait()
		if !bytes.Equal(got, p.Data) {
			t.Errorf("Tap received %d bytes, want the whole packet of %d", len(got), len(p.Data))
		}
	})
}

func TestTapRefuses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, nil)
		defer r.stop()
		for name, m := range map[string]Match{
			"streams": {Kind: backend.Raw, Protocol: ProtocolStreaming}, "unknown kind": {Kind: 6},
		} {
			if _, err := r.host.Tap(m, func(Message) {}); err == nil {
				t.Errorf("%s: Tap succeeded, want an error", name)
			}
		}
		r.listen(backend.Datagram2, 7)
		if _, err := r.host.Tap(Match{Kind: backend.Raw, Protocol: 19, Port: 7}, func(Message) {}); !errors.Is(err, backend.ErrPortInUse) {
			t.Errorf("Tap on a protocol and port in use = %v, want ErrPortInUse", err)
		}
	})
}

func TestSendMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, nil)
		defer r.stop()
		remote := r.remote()
		o := SendOptions{Tags: 12, TagThreshold: 3, Expires: 5 * time.Second, NoLeaseSet: true}
		for _, kind := range []backend.Kind{backend.Raw, backend.Datagram, backend.Datagram2, backend.Datagram3} {
			m := Message{Kind: kind, FromPort: 4, ToPort: 5, Peer: &backend.Addr{Destination: remote.Destination}, Data: []byte("out")}
			want := uint8(kind)
			if kind == backend.Raw {
				m.Protocol, want = 201, 201
			}
			if err := r.host.SendMessage(m, o); err != nil {
				t.Fatal(err)
			}
			sent := r.sentBy()[0]
			if len(sent) != 1 || sent[0].Protocol != want || sent[0].FromPort != 4 || sent[0].ToPort != 5 || sent[0].Options != o {
				t.Errorf("%v: sent %+v, want one packet of protocol %d from port 4 to 5 with options %+v", kind, sent, want, o)
			} else if got := remote.Open(sent[0]); got != "out" {
				t.Errorf("%v: payload = %q, want out", kind, got)
			}
		}
	})
}

func TestSendMessageRefuses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, nil)
		defer r.stop()
		to := i2p.NewAddr(r.remote().Destination, 0)
		for name, m := range map[string]Message{
			"no peer":          {Kind: backend.Raw, Protocol: 18, Data: []byte("x")},
			"only a hash":      {Kind: backend.Raw, Protocol: 18, Peer: &backend.Addr{Hash: to.Hash}, Data: []byte("x")},
			"streams":          {Kind: backend.Raw, Protocol: 6, Peer: to, Data: []byte("x")},
			"raw as datagram2": {Kind: backend.Raw, Protocol: 19, Peer: to, Data: []byte("x")},
			"empty":            {Kind: backend.Raw, Protocol: 18, Peer: to},
			"too large":        {Kind: backend.Datagram3, Peer: to, Data: make([]byte, 40000)},
			"unknown kind":     {Kind: 6, Peer: to, Data: []byte("x")},
		} {
			if err := r.host.SendMessage(m, SendOptions{}); err == nil {
				t.Errorf("%s: SendMessage succeeded, want an error", name)
			}
		}
		if sent := r.sentBy()[0]; len(sent) != 0 {
			t.Errorf("sent %+v after invalid messages, want nothing", sent)
		}
	})
}

// TestNoLeaseSetIsNotForLong checks that a peer that sends datagrams periodically receives a
// LeaseSet even if replies request none. Without its per-router LeaseSet, the peer would move to
// another router.
func TestNoLeaseSetIsNotForLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, nil)
		defer r.stop()
		remote := r.remote()
		send := func() bool {
			m := Message{Kind: backend.Raw, Protocol: 18, Peer: i2p.NewAddr(remote.Destination, 0), Data: []byte("x")}
			if err := r.host.SendMessage(m, SendOptions{NoLeaseSet: true}); err != nil {
				t.Fatal(err)
			}
			return !r.sentBy()[0][0].Options.NoLeaseSet
		}
		if send() {
			t.Error("LeaseSet was bundled for a peer that has sent nothing, want none")
		}
		r.listen(backend.Datagram, 7)
		r.deliverFrom(0, remote)
		for i, want := range []bool{true, false, false, true} {
			if got := send(); got != want {
				t.Errorf("message %d after %d s: LeaseSet bundled = %v, want %v", i, i*9, got, want)
			}
			time.Sleep(9 * time.Second) // virtual time
		}
	})
}
