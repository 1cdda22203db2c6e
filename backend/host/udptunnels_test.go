package host

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/backendtest"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/sam"
)

// tunnelled returns a datagram as i2pd's UDP tunnels send it to port 7.
func tunnelled(t *testing.T, r *backendtest.Remote, options i2p.Mapping, payload string) sam.Packet {
	t.Helper()
	b, err := datagram.AppendDatagram3(nil, r.Destination.Hash(), options, []byte(payload))
	if err != nil {
		t.Fatal(err)
	}
	return sam.Packet{FromPort: r.Port, ToPort: 7, Protocol: datagram.Protocol3, Data: b}
}

// TestUDPTunnelIsAnswered checks that an i2pd UDP tunnel that requests an ack gets one with its
// last sequence number, so that it keeps sending. Packets without a payload are not passed to the
// service.
func TestUDPTunnelIsAnswered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, nil)
		defer r.stop()
		conn, remote, f := r.listen(backend.Datagram3, 7), r.remote(), r.frontends[0]
		f.Name(remote.Destination.Base32(), remote.Destination)
		ackRequest := tunnelled(t, remote, i2p.Mapping{"flags": "3"}, "")
		ackRequest.FromPort, ackRequest.ToPort = 0, 0
		for _, p := range []sam.Packet{
			ackRequest,
			tunnelled(t, remote, i2p.Mapping{"seqn": "41", "flags": "2"}, "one"),
			tunnelled(t, remote, i2p.Mapping{"seqn": "42"}, "two"),
			ackRequest,
			tunnelled(t, remote, i2p.Mapping{"acked": "5"}, ""),
		} {
			f.Deliver(p)
			synctest.Wait()
		}
		time.Sleep(time.Second)
		var acked []string
		for _, p := range r.sentBy()[0] {
			d, err := datagram.ParseDatagram3(p.Data)
			if err != nil || p.Protocol != datagram.Protocol3 || p.Peer != remote.Destination || len(d.Payload) > 0 {
				t.Fatalf("sent %+v, %v; want an empty Datagram3 to the peer", p, err)
			}
			options, _, err := i2p.ParseMapping(d.Options)
			if err != nil {
				t.Fatal(err)
			}
			acked = append(acked, fmt.Sprintf("%s from %d to %d", options["acked"], p.FromPort, p.ToPort))
		}
		if want := []string{"0 from 0 to 0", "41 from 7 to 1000", "42 from 0 to 0"}; !slices.Equal(acked, want) {
			t.Errorf("acks = %q, want %q", acked, want)
		}
		for _, want := range []string{"one", "two"} {
			if got, _ := read(t, conn); got != want {
				t.Errorf("read %q, want %q", got, want)
			}
		}
		conn.SetReadDeadline(time.Now().Add(time.Second))
		if n, _, err := conn.ReadFrom(make([]byte, 10)); err == nil {
			t.Errorf("read %d bytes from a packet without a payload, want a timeout", n)
		}
	})
}

// TestUDPTunnelAckIsRepeated checks that a tunnel that has fallen silent gets its last ack once more,
// and that one that keeps asking does not.
func TestUDPTunnelAckIsRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, nil)
		defer r.stop()
		remote, f := r.remote(), r.frontends[0]
		r.listen(backend.Datagram3, 7)
		f.Name(remote.Destination.Base32(), remote.Destination)
		const requests = 5
		for i := range requests {
			f.Deliver(tunnelled(t, remote, i2p.Mapping{"seqn": fmt.Sprint(i), "flags": "2"}, "data"))
			time.Sleep(ackRepeatDelay / 2)
		}
		if got := len(r.sentBy()[0]); got != requests {
			t.Errorf("%d acks for %d requests, want one each", got, requests)
		}
		time.Sleep(time.Minute)
		if got := len(r.sentBy()[0]); got != 1 {
			t.Errorf("%d acks after the last request, want 1", got)
		}
	})
}

// TestUDP checks that a UDP port receives datagrams from old and new tunnel versions, including the
// raw ones that follow, and replies to each tunnel with its own kind.
func TestUDP(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, nil)
		defer r.stop()
		conn, old, recent, f := r.listen(backend.UDP, 7), r.remote(), r.remote(), r.frontends[0]
		recent.Port = 2000
		f.Name(recent.Destination.Base32(), recent.Destination)
		raw := func(port uint16) sam.Packet {
			return sam.Packet{FromPort: port, ToPort: 7, Protocol: uint8(backend.Raw), Data: []byte("more")}
		}
		for _, c := range []struct {
			remote *backendtest.Remote
			first  sam.Packet
			kind   backend.Kind
		}{
			{old, old.Datagram(7, "first"), backend.Datagram},
			{recent, tunnelled(t, recent, i2p.Mapping{"seqn": "1"}, "first"), backend.Datagram3},
		} {
			f.Deliver(raw(3000)) // from an unknown sender
			f.Deliver(c.first)
			f.Deliver(raw(c.remote.Port))
			synctest.Wait()
			for _, want := range []string{"first", "more"} {
				got, from := read(t, conn)
				if got != want || from.Hash != c.remote.Destination.Hash() || from.Port != c.remote.Port {
					t.Errorf("read %q from %v, want %q", got, from, want)
				}
				write(t, conn, from, "answer")
			}
			sent := r.sentBy()[0]
			if len(sent) != 2 || backend.Kind(sent[0].Protocol) != c.kind || c.remote.Open(sent[1]) != "answer" {
				t.Errorf("%v: sent %+v, want two replies, the first of that kind", c.kind, sent)
			}
		}
		if _, err := r.host.ListenPacket(backend.Raw, 7); err == nil {
			t.Error("ListenPacket(Raw) on the UDP port succeeded, want an error")
		}
		conn.Close()
		r.listen(backend.Raw, 7)
	})
}
