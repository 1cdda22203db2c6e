package sam

import (
	"bytes"
	"fmt"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	datagrams "github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/sam/affinity"
	"github.com/onelease/onelease/i2p/streaming"
)

var idKey = bytes.Repeat([]byte{7}, affinity.KeySize)

// newNamedServer returns a server with a stream ID key, which enables named backends.
func newNamedServer(t testing.TB, h Router) *Server {
	s := newTestServer(t, h)
	s.cfg.Name = "f1"
	if err := s.SetIDKey(idKey); err != nil {
		t.Fatal(err)
	}
	return s
}

// A caller is a peer that opens streams.
type caller struct{ *i2p.Keys }

func newCaller(t testing.TB) caller {
	t.Helper()
	keys, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	return caller{keys}
}

func (c caller) signed(t testing.TB, p streaming.Packet) Packet {
	t.Helper()
	b, err := p.AppendSigned(nil, &datagrams.Origin{Destination: c.Destination, Signer: c.Keys})
	if err != nil {
		t.Fatal(err)
	}
	return Packet{Protocol: ProtocolStreaming, Data: b}
}

// syn returns a SYN with the given stream ID.
func (c caller) syn(t testing.TB, id uint32) Packet {
	return c.signed(t, streaming.Packet{ReceiveID: id, Flags: streaming.FlagSync | streaming.FlagFrom})
}

func (c caller) datagram(t testing.TB) Packet {
	t.Helper()
	b, err := datagrams.AppendDatagram1(nil, c.Destination, c.Keys, []byte("x"))
	if err != nil {
		t.Fatal(err)
	}
	return Packet{Protocol: ProtocolDatagram, Data: b}
}

func data(sendID, receiveID uint32) Packet {
	p := streaming.Packet{SendID: sendID, ReceiveID: receiveID, Seq: 1, Payload: []byte("x")}
	return Packet{Protocol: ProtocolStreaming, Data: p.AppendTo(nil)}
}

// delivered returns how many packets each backend has received, by name.
func delivered(s *Server) map[string]int {
	got := map[string]int{}
	for _, info := range s.Sessions() {
		if info.Backend != nil {
			got[info.Backend.Name] = int(info.Delivered)
		}
	}
	return got
}

// receiverOf delivers p, and returns the backend that received it: "" if none did, and "several" if
// more than one did.
func receiverOf(s *Server, p Packet) string {
	before, name := delivered(s), ""
	s.Deliver(p)
	for backend, n := range delivered(s) {
		switch {
		case n == before[backend]:
		case name == "" && n == before[backend]+1:
			name = backend
		default:
			name = "several"
		}
	}
	return name
}

// attachBackend attaches a client whose received bytes are discarded.
func attachBackend(t testing.TB, s *Server, name, options string) *lineClient {
	t.Helper()
	return attachLineClient(t, dial(s), "session-"+name, "LISTEN_PROTOCOL=0 BACKEND="+name+" "+options)
}

func TestPacketsGoToTheirOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newNamedServer(t, newFakeRouter(t))
		a := attachBackend(t, s, "a", "")
		attachBackend(t, s, "b", "")
		ids := s.ids.Load()
		for random := range uint16(50) {
			for _, name := range []string{"a", "b"} {
				id := ids.Join(affinity.Tag(name), random)
				pong := streaming.Packet{ReceiveID: id, Flags: streaming.FlagEcho}
				for what, p := range map[string]Packet{
					"data": data(id, 6), "pong": {Protocol: ProtocolStreaming, Data: pong.AppendTo(nil)},
				} {
					if got := receiverOf(s, p); got != name {
						t.Errorf("%s for backend %s went to %q", what, name, got)
					}
				}
			}
		}
		a.nc.Close()
		synctest.Wait()
		if got := receiverOf(s, data(ids.Join(affinity.Tag("a"), 1), 6)); got != "" || s.Stats().Orphaned != 1 {
			t.Errorf("a packet for a detached backend went to %q, stats %+v; want it counted as orphaned", got, s.Stats())
		}
		if s.Deliver(Packet{Protocol: ProtocolStreaming, Data: []byte("x")}) != 0 || s.Stats().Unmatched != 1 {
			t.Errorf("after a malformed packet, Stats = %+v, want 1 unmatched and none delivered", s.Stats())
		}
		attachLineClient(t, dial(s), "plain", "LISTEN_PROTOCOL=0") // a plain session also receives orphaned packets
		if n := s.Deliver(data(ids.Join(affinity.Tag("a"), 1), 6)); n != 1 || s.Stats().Orphaned != 1 {
			t.Errorf("with a plain session: delivered to %d, stats %+v; want 1 and no new orphan", n, s.Stats())
		}
	})
}

// TestRemoteKeepsToABackend checks that all streams and datagrams of a peer go to one backend, at
// any frontend.
func TestRemoteKeepsToABackend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		one, two := newNamedServer(t, newFakeRouter(t)), newNamedServer(t, newFakeRouter(t))
		for _, name := range []string{"a", "b", "c"} {
			attachBackend(t, one, name, "")
		}
		for _, name := range []string{"c", "b", "a"} {
			attachBackend(t, two, name, "")
		}
		got := map[string]int{}
		for id := range uint32(60) {
			c := newCaller(t)
			ping := c.signed(t, streaming.Packet{SendID: 9, Flags: streaming.FlagEcho | streaming.FlagFrom})
			name := receiverOf(one, c.syn(t, 2*id+1))
			got[name]++
			for what, other := range map[string]string{
				"a repeated SYN": receiverOf(one, c.syn(t, 2*id+1)), "the SYN at another frontend": receiverOf(two, c.syn(t, 2*id+1)),
				"another SYN": receiverOf(two, c.syn(t, 2*id+2)), "a ping": receiverOf(one, ping), "a datagram": receiverOf(two, c.datagram(t)),
				"early data": receiverOf(one, data(0, 2*id+1)),
			} {
				if other != name {
					t.Errorf("%s from a peer of backend %s went to %q", what, name, other)
				}
			}
		}
		if len(got) != 3 || got["several"] > 0 {
			t.Errorf("60 peers went to %v, want them spread over 3 backends", got)
		}
		raw := Packet{Protocol: ProtocolRaw, FromPort: 1, ToPort: 2, Data: []byte("x")}
		if name := receiverOf(one, raw); name == "" || name != receiverOf(two, raw) {
			t.Errorf("a raw packet went to %q, want the same backend at both frontends", name)
		}
		if n := one.Deliver(data(0, 12345)); n != 3 {
			t.Errorf("data that overtook its SYN went to %d backends, want all 3", n)
		}
	})
}

// backendDialogues are scripts for named backends; see dialogues.
var backendDialogues = map[string]string{
	"a name":        "HELLO> SESSION CREATE STYLE=RAW ID=a DESTINATION={B32} BACKEND=web-1\n< SESSION STATUS RESULT=OK DESTINATION={PUB} FRONTEND=f1 ID_KEY={KEY}",
	"bad name":      "HELLO> SESSION CREATE STYLE=RAW ID=a DESTINATION=TRANSIENT BACKEND=Web\n< SESSION STATUS RESULT=I2P_ERROR MESSAGE=\"BACKEND=*",
	"bad weight":    "HELLO> SESSION CREATE STYLE=RAW ID=a DESTINATION=TRANSIENT BACKEND=a WEIGHT=65536\n< SESSION STATUS RESULT=I2P_ERROR MESSAGE=\"WEIGHT=*",
	"bad standby":   "HELLO> SESSION CREATE STYLE=RAW ID=a DESTINATION=TRANSIENT BACKEND=a STANDBY=perhaps\n< SESSION STATUS RESULT=I2P_ERROR MESSAGE=\"STANDBY=*",
	"no name":       "HELLO> SESSION CREATE STYLE=RAW ID=a DESTINATION={B32} WEIGHT=3\n< SESSION STATUS RESULT=OK DESTINATION={PUB}\n> SESSION WEIGHT VALUE=1\n< SESSION WEIGHT RESULT=I2P_ERROR MESSAGE=*",
	"no session":    "HELLO> SESSION WEIGHT VALUE=1\n< SESSION WEIGHT RESULT=I2P_ERROR MESSAGE=*\n> SESSION HEARD DESTINATION={B32}\n> SESSION BEGAN ID=1 DESTINATION={B32}\n> PING\n< PONG",
	"weights":       "NAMED> SESSION WEIGHT VALUE=0\n< SESSION WEIGHT RESULT=OK VALUE=0\n> session weight VALUE=65535\n< SESSION WEIGHT RESULT=OK VALUE=65535",
	"not a weight":  "NAMED> SESSION WEIGHT VALUE=-1\n< SESSION WEIGHT RESULT=I2P_ERROR MESSAGE=*\n> SESSION WEIGHT\n< SESSION WEIGHT RESULT=I2P_ERROR MESSAGE=\"SESSION WEIGHT needs*",
	"bad facts":     "NAMED> SESSION HEARD\n> SESSION HEARD DESTINATION=x\n> SESSION BEGAN ID=x DESTINATION={B32}\n> SESSION BEGAN ID=1\n> PING\n< PONG",
	"name in use":   "NAMED> PING\n< PONG\n= SESSION CREATE STYLE=RAW ID=b DESTINATION=TRANSIENT BACKEND=web-1\n< SESSION STATUS RESULT=DUPLICATED_ID MESSAGE=\"BACKEND=web-1: a backend of that name*",
	"tag collision": "NAMED> PING\n< PONG\n= SESSION CREATE STYLE=RAW ID=b DESTINATION=TRANSIENT BACKEND={TWIN}\n< SESSION STATUS RESULT=I2P_ERROR MESSAGE=\"BACKEND={TWIN}: its stream IDs would look like those of web-1*",
}

// nameWithSameTag returns another backend name that has the same tag as name.
func nameWithSameTag(name string) string {
	for i := 0; ; i++ {
		if other := fmt.Sprint("w", i); affinity.Tag(other) == affinity.Tag(name) {
			return other
		}
	}
}

func TestBackendDialogues(t *testing.T) {
	other := nameWithSameTag("web-1")
	for name, script := range backendDialogues {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newFakeRouter(t)
				s := newNamedServer(t, h)
				script = strings.NewReplacer("{PUB}", h.dest.Base64(), "{B32}", h.dest.Base32(), "{KEY}", hexKey(idKey), "{TWIN}", other).Replace(script)
				script = strings.Replace(script, "NAMED>", "HELLO> SESSION CREATE STYLE=RAW ID=a DESTINATION=TRANSIENT BACKEND=web-1\n< SESSION STATUS RESULT=OK*\n>", 1)
				script = strings.Replace(script, "HELLO>", "> HELLO VERSION\n< HELLO REPLY RESULT=OK*\n>", 1)
				k := newLineClient(t, dial(s))
				for line := range strings.SplitSeq(script, "\n") {
					if want, reply := strings.CutPrefix(line, "< "); reply {
						k.expect(want)
						continue
					}
					if strings.HasPrefix(line, "= ") { // on another connection
						k = newLineClient(t, dial(s))
						k.send("HELLO VERSION\n")
						k.expect("HELLO REPLY*")
					}
					k.send(line[2:] + "\n")
				}
			})
		})
	}
}

// TestNamesWithoutAKey checks that, without a stream ID key, all backends receive all packets, as
// they do from an older frontend.
func TestNamesWithoutAKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFakeRouter(t)
		s := newTestServer(t, h)
		attachBackend(t, s, "a", "")
		attachBackend(t, s, "b", "")
		if n := s.Deliver(data(1, 2)); n != 2 {
			t.Errorf("delivered to %d backends, want 2", n)
		}
		if err := s.SetIDKey([]byte("short")); err == nil {
			t.Error("SetIDKey with a short key succeeded, want an error")
		}
	})
}

func TestWeights(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newNamedServer(t, newFakeRouter(t))
		attachBackend(t, s, "a", "WEIGHT=3")
		b := attachBackend(t, s, "b", "")
		attachBackend(t, s, "idle", "WEIGHT=0")
		attachBackend(t, s, "standby", "STANDBY=true WEIGHT=100")
		share := func() map[string]int {
			got := map[string]int{}
			for i := range 4000 {
				var hash i2p.Hash
				hash[0], hash[1], hash[9] = byte(i), byte(i>>8), 1
				d, _ := datagrams.AppendDatagram3(nil, hash, nil, []byte("x"))
				got[receiverOf(s, Packet{Protocol: datagrams.Protocol3, Data: d})]++
			}
			return got
		}
		if got := share(); math.Abs(float64(got["a"]-3000)) > 150 || got["a"]+got["b"] != 4000 {
			t.Errorf("shares with weights 3:1 = %v, want about 3000 and 1000", got)
		}
		b.send("SESSION WEIGHT VALUE=0\n")
		synctest.Wait()
		if got := share(); got["a"] != 4000 {
			t.Errorf("shares with b drained = %v, want all 4000 for a", got)
		}
	})
}

// TestStandby checks that a standby backend gets streams while no other backend accepts any. If no
// backend accepts streams, a SYN is dropped and counted, and the peer retransmits it.
func TestStandby(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newNamedServer(t, newFakeRouter(t))
		a := attachBackend(t, s, "a", "")
		standby := attachBackend(t, s, "standby", "STANDBY=true")
		c := newCaller(t)
		if got := receiverOf(s, c.syn(t, 1)); got != "a" {
			t.Errorf("SYN went to %q, want a", got)
		}
		a.send("SESSION WEIGHT VALUE=0\n")
		synctest.Wait()
		if again, fresh := receiverOf(s, c.syn(t, 1)), receiverOf(s, c.syn(t, 2)); again != "a" || fresh != "standby" {
			t.Errorf("while a drains, a repeated SYN went to %q and a new one to %q, want a and standby", again, fresh)
		}
		a.nc.Close()
		synctest.Wait()
		if got := receiverOf(s, c.syn(t, 1)); got != "standby" {
			t.Errorf("a repeated SYN for a detached backend went to %q, want standby", got)
		}
		standby.send("SESSION WEIGHT VALUE=0\n")
		synctest.Wait()
		if got := receiverOf(s, c.syn(t, 3)); got != "" || s.Stats().Unserved != 1 {
			t.Errorf("with all backends drained, SYN went to %q, stats %+v; want it counted as unserved", got, s.Stats())
		}
	})
}

// TestSilentBackend checks that a backend that is silent for 2 s gets no new streams until it sends
// something, but still receives the packets of its own streams. Another backend may then take over
// its name.
func TestSilentBackend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newNamedServer(t, newFakeRouter(t))
		silent, active := attachBackend(t, s, "silent", "WEIGHT=65535"), attachBackend(t, s, "active", "")
		c := newCaller(t)
		keepActive := func(d time.Duration) {
			for range int(d / time.Second) {
				time.Sleep(time.Second)
				active.send("PONG\n") // PONG has no reply, so nothing has to be read
			}
			synctest.Wait()
		}
		if got := receiverOf(s, c.syn(t, 1)); got != "silent" {
			t.Fatalf("SYN went to %q, want silent", got)
		}
		keepActive(3 * time.Second)
		if again, fresh := receiverOf(s, c.syn(t, 1)), receiverOf(s, c.syn(t, 2)); again != "active" || fresh != "active" {
			t.Errorf("with a silent backend, a repeated SYN went to %q and a new one to %q, want active", again, fresh)
		}
		if got := receiverOf(s, data(s.ids.Load().Join(affinity.Tag("silent"), 1), 6)); got != "silent" {
			t.Errorf("a packet of the silent backend's stream went to %q, want silent", got)
		}
		silent.send("PONG\n")
		synctest.Wait()
		if got := receiverOf(s, c.syn(t, 3)); got != "silent" {
			t.Errorf("after the silent backend sent a line, SYN went to %q, want silent", got)
		}
		keepActive(3 * time.Second)
		next := attachLineClient(t, dial(s), "next", "BACKEND=silent LISTEN_PROTOCOL=0 WEIGHT=65535")
		next.send("PONG\n")
		synctest.Wait()
		if got := len(s.Sessions()); got != 2 {
			t.Errorf("server has %d sessions, want 2 because the new session replaces the silent one", got)
		}
		time.Sleep(3 * time.Second)
		if got := receiverOf(s, c.syn(t, 4)); got == "" {
			t.Error("with all backends silent, a SYN was not delivered")
		}
	})
}

// TestSynAgainAfterAChange checks that a SYN that is repeated after the set of backends has changed
// still goes to its first backend, even at other frontends.
func TestSynAgainAfterAChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		one, two := newNamedServer(t, newFakeRouter(t)), newNamedServer(t, newFakeRouter(t))
		attachBackend(t, one, "a", "")
		a := attachBackend(t, two, "a", "")
		callers := map[uint32]caller{}
		for id := uint32(1); id <= 20; id++ {
			c := newCaller(t)
			callers[id] = c
			if got := receiverOf(one, c.syn(t, id)); got != "a" {
				t.Fatalf("SYN went to %q, want a", got)
			}
			a.send(string(appendBegan(nil, c.Destination.Hash(), id)))
		}
		synctest.Wait()
		attachBackend(t, one, "b", "WEIGHT=65535")
		attachBackend(t, two, "b", "WEIGHT=65535")
		forged := newCaller(t)
		if got := receiverOf(two, forged.syn(t, 1)); got != "b" {
			t.Errorf("another peer's SYN with a known ID went to %q, want b", got)
		}
		for id, c := range callers {
			if got := receiverOf(one, c.syn(t, id)) + " " + receiverOf(two, c.syn(t, id)) + " " + receiverOf(two, data(0, id)); id != 1 && got != "a a a" {
				t.Errorf("repeated packets of stream %d went to %s, want a a a", id, got)
			}
		}
	})
}
