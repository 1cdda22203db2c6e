package sam

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
)

func TestRawSend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFakeRouter(t)
		k := attachLineClient(t, dial(newTestServer(t, h)), "a", "PROTOCOL=6 FROM_PORT=1 TO_PORT=2")
		for _, test := range []struct {
			line string
			want Packet
		}{
			{"DESTINATION=" + h.peer.Base64() + " SIZE=3", Packet{FromPort: 1, ToPort: 2, Protocol: 6}},
			{"SIZE=3 PROTOCOL=17 TO_PORT=65535 FROM_PORT=0 ID=9 EXPIRES=1 DESTINATION=" + h.peer.Base64(), Packet{ToPort: 65535, Protocol: 17}},
			{"SIZE=3 DESTINATION=" + h.peer.Base32(), Packet{FromPort: 1, ToPort: 2, Protocol: 6}},
			{"SIZE=3 DESTINATION=peer.i2p", Packet{FromPort: 1, ToPort: 2, Protocol: 6}},
		} {
			k.send("RAW SEND " + test.line + "\na\nb")
			test.want.Peer = h.peer
			if got := <-h.sent; string(got.Data) != "a\nb" || !samePacket(got, test.want) {
				t.Errorf("RAW SEND %.60s: packet = %+v, want %+v", test.line, got, test.want)
			}
		}
	})
}

func samePacket(a, b Packet) bool {
	return a.Peer == b.Peer && a.FromPort == b.FromPort && a.ToPort == b.ToPort && a.Protocol == b.Protocol && a.ID == b.ID
}

func TestSendStatus(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFakeRouter(t)
		s := newTestServer(t, h)
		k := attachLineClient(t, dial(s), "a", "SEND_STATUS=true")
		for id := range uint32(3) {
			k.send(rawSend(Packet{Peer: h.peer, ID: id, Data: []byte("x")})) // ID 0 requests no status
		}
		first, second, third := <-h.sent, <-h.sent, <-h.sent
		if first.ID != 0 || second.ID == 0 || third.ID == second.ID {
			t.Errorf("packet IDs = %d, %d, %d; want 0 and two distinct non-zero IDs", first.ID, second.ID, third.ID)
		}
		s.Status(third.ID, ResultCantReachPeer)
		k.expect("RAW STATUS ID=2 RESULT=CANT_REACH_PEER MESSAGE=CANT_REACH_PEER")
		s.Status(third.ID, nil) // a status is reported only once
		s.Status(0, nil)
		s.Status(12345, nil)
		s.Status(second.ID, nil)
		k.expect("RAW STATUS ID=1 RESULT=OK")
		h.err = errors.New("queue is full")
		k.send(rawSend(Packet{Peer: h.peer, ID: 7, Data: []byte("x")}))
		k.expect(`RAW STATUS ID=7 RESULT=I2P_ERROR MESSAGE="queue is full"`)
		k.send("RAW SEND ID=8 SIZE=1 DESTINATION=x.i2p\nx")
		k.expect("RAW STATUS ID=8 RESULT=KEY_NOT_FOUND MESSAGE=*")
		k.send("RAW SEND ID=9 SIZE=1\nx")
		k.expect("RAW STATUS ID=9 RESULT=INVALID_KEY MESSAGE=*")
		if got := s.Sessions()[0]; got.Sent != 3 || got.Refused != 3 {
			t.Errorf("session = %+v, want Sent 3 and Refused 3", got)
		}
	})
}

// TestStatusOverrun checks that a packet without a status is reported as TIMEOUT when its slot is
// reused.
func TestStatusOverrun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFakeRouter(t)
		s := newTestServer(t, h)
		k := attachLineClient(t, dial(s), "a", "SEND_STATUS=true")
		k.send(rawSend(Packet{Peer: h.peer, ID: 5, Data: []byte("x")}))
		id := (<-h.sent).ID
		s.pending.lastID = id + pendingSize - 1
		k.send(rawSend(Packet{Peer: h.peer, ID: 6, Data: []byte("x")}))
		k.expect("RAW STATUS ID=5 RESULT=TIMEOUT*")
		s.Status(id, nil) // too late
		s.Status((<-h.sent).ID, nil)
		k.expect("RAW STATUS ID=6 RESULT=OK")
	})
}

func TestDeliver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, newFakeRouter(t))
		all := attachLineClient(t, dial(s), "all", "LISTEN_PROTOCOL=0")
		streams := attachLineClient(t, dial(s), "streams", "PROTOCOL=6 LISTEN_PORT=80")
		legacy := newLineClient(t, dial(s))
		legacy.send("HELLO VERSION MAX=3.1\n")
		legacy.expect("HELLO*")
		legacy.send("SESSION CREATE STYLE=RAW ID=all DESTINATION=TRANSIENT\n")
		legacy.expect("SESSION STATUS RESULT=DUPLICATED_ID*")
		legacy.send("SESSION CREATE STYLE=RAW ID=old DESTINATION=TRANSIENT\n")
		legacy.expect("SESSION STATUS RESULT=OK*")
		for i, test := range []struct {
			p    Packet
			want int
		}{
			{Packet{Protocol: 6, FromPort: 1, ToPort: 80}, 2},
			{Packet{Protocol: 6, ToPort: 81}, 1},
			{Packet{Protocol: 17, ToPort: 80}, 1},
			{Packet{Protocol: 18}, 2},
		} {
			test.p.Data = []byte{'0' + byte(i)}
			if n := s.Deliver(test.p); n != test.want {
				t.Errorf("packet %d reached %d sessions, want %d", i, n, test.want)
			}
		}
		all.expectPacket("RAW RECEIVED SIZE=1 FROM_PORT=1 TO_PORT=80 PROTOCOL=6", "0")
		all.expectPacket("RAW RECEIVED SIZE=1 FROM_PORT=0 TO_PORT=81 PROTOCOL=6", "1")
		all.expectPacket("RAW RECEIVED SIZE=1 FROM_PORT=0 TO_PORT=80 PROTOCOL=17", "2")
		all.expectPacket("RAW RECEIVED SIZE=1 FROM_PORT=0 TO_PORT=0 PROTOCOL=18", "3")
		streams.expectPacket("RAW RECEIVED SIZE=1 FROM_PORT=1 TO_PORT=80 PROTOCOL=6", "0")
		legacy.expectPacket("RAW RECEIVED SIZE=1", "3")
		streams.nc.Close()
		synctest.Wait()
		if n := s.Deliver(Packet{Protocol: 6, ToPort: 80, Data: []byte("x")}); n != 1 {
			t.Errorf("after one session closed, Deliver reached %d sessions, want 1", n)
		}
		all.nc.Close()
		synctest.Wait()
		if n := s.Deliver(Packet{Protocol: 6, Data: []byte("x")}); n != 0 || s.Stats().Unmatched != 1 {
			t.Errorf("without a matching session, Deliver reached %d sessions, stats %+v; want 0 and Unmatched 1", n, s.Stats())
		}
	})
}

// TestSlowReader checks that a backend that does not read loses only its own packets, and is
// disconnected after the write timeout.
func TestSlowReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, newFakeRouter(t))
		slow := attachLineClient(t, dial(s), "slow", "")
		quick := attachLineClient(t, dial(s), "quick", "")
		data := strings.Repeat("x", MaxPayload)
		started := time.Now()
		for range 200 {
			s.Deliver(Packet{Protocol: 18, Data: []byte(data)})
			quick.expectPacket("RAW RECEIVED*", data)
		}
		if waited := time.Since(started); waited != 0 {
			t.Errorf("delivery stalled for %v, want 0", waited)
		}
		for _, info := range s.Sessions() {
			if dropped := info.ID == "slow"; dropped != (info.Dropped > 0) || info.Delivered+info.Dropped != 200 {
				t.Errorf("session = %+v, want 200 packets in total and drops only for the slow session", info)
			}
		}
		time.Sleep(11 * time.Second) // virtual time
		if left := s.Sessions(); len(left) != 1 || left[0].ID != "quick" {
			t.Errorf("sessions = %+v, want only quick", left)
		}
		slow.nc.Close()
	})
}

// dialogues are scripts of conversations with the server. A line that starts with "> " is sent. A
// line that starts with "< " is expected, and a trailing "*" matches any suffix. A "." expects the
// connection to close. Words in braces are placeholders for keys.
var dialogues = map[string]string{
	"no limits":       "> HELLO VERSION\n< HELLO REPLY RESULT=OK VERSION=3.3",
	"stock library":   "> HELLO VERSION MIN=3.0 MAX=3.1 \n< HELLO REPLY RESULT=OK VERSION=3.1",
	"single digits":   "> HELLO VERSION MIN=3 MAX=3\n< HELLO REPLY RESULT=OK VERSION=3.0",
	"newer client":    "> hello version MIN=3.1 MAX=4.7\n< HELLO REPLY RESULT=OK VERSION=3.3",
	"too old":         "> HELLO VERSION MIN=1.0 MAX=2.0\n< HELLO REPLY RESULT=NOVERSION*\n.",
	"too new":         "> HELLO VERSION MIN=3.4\n< HELLO REPLY RESULT=NOVERSION*\n.",
	"bad version":     "> HELLO VERSION MIN=x\n< HELLO REPLY RESULT=I2P_ERROR MESSAGE=*\n.",
	"no hello":        "> PING\n< HELLO REPLY RESULT=I2P_ERROR MESSAGE=\"begin with HELLO VERSION\"\n.",
	"bad first line":  "> \xff\n< HELLO REPLY RESULT=I2P_ERROR MESSAGE=*\n.",
	"hello twice":     "> HELLO VERSION\n< HELLO REPLY*\n> HELLO VERSION\n< SESSION STATUS RESULT=I2P_ERROR*\n.",
	"unknown command": "HELLO> STREAM CONNECT ID=x\n< SESSION STATUS RESULT=I2P_ERROR MESSAGE=\"command 'STREAM'*\n.",
	"bad syntax":      "HELLO> NAMING LOOKUP NAME=\"x\n< SESSION STATUS RESULT=I2P_ERROR MESSAGE=*\n.",
	"a reply":         "HELLO> HELLO REPLY RESULT=OK\n< SESSION STATUS RESULT=I2P_ERROR*\n.",
	"ping":            "HELLO> PING  a=b \"c\n< PONG  a=b \"c\n> PING\n< PONG\n> PONG 1\n> ping x\n< PONG x",
	"empty lines":     "HELLO> \n>   \n> PING\n< PONG",
	"help":            "HELLO> HELP dest\n< DEST GENERATE [SIGNATURE_TYPE=<name or number>]\n<     Generates keys*\n<     SIGNATURE_TYPE: *\n< HELP STATUS RESULT=OK",
	"quit":            "HELLO> QUIT\n.", "stop": "HELLO> stop\n.", "exit": "HELLO> EXIT\n.",

	"transient":         "HELLO> SESSION CREATE STYLE=RAW ID=a DESTINATION=TRANSIENT i2cp.leaseSetEncType=4,0\n< SESSION STATUS RESULT=OK DESTINATION={NOKEYS}",
	"by base64":         "HELLO> SESSION CREATE STYLE=RAW ID=a DESTINATION={PUB}\n< SESSION STATUS RESULT=OK DESTINATION={PUB}",
	"by b32":            "HELLO> SESSION CREATE STYLE=RAW ID=a DESTINATION={B32}\n< SESSION STATUS RESULT=OK DESTINATION={PUB}",
	"by private keys":   "HELLO> SESSION CREATE STYLE=RAW ID=a DESTINATION={KEYS}\n< SESSION STATUS RESULT=OK DESTINATION={KEYS}",
	"other keys":        "HELLO> SESSION CREATE STYLE=RAW ID=a DESTINATION={OTHER}\n< SESSION STATUS RESULT=INVALID_KEY MESSAGE=\"DESTINATION is not the one*",
	"bad key":           "HELLO> SESSION CREATE STYLE=RAW ID=a DESTINATION=????\n< SESSION STATUS RESULT=INVALID_KEY*",
	"short key":         "HELLO> SESSION CREATE STYLE=RAW ID=a DESTINATION=AAAA\n< SESSION STATUS RESULT=INVALID_KEY*",
	"no destination":    "HELLO> SESSION CREATE STYLE=RAW ID=a\n< SESSION STATUS RESULT=INVALID_KEY*",
	"other style":       "HELLO> SESSION CREATE STYLE=STREAM ID=a DESTINATION=TRANSIENT\n< SESSION STATUS RESULT=I2P_ERROR MESSAGE=\"STYLE=STREAM*",
	"no ID":             "HELLO> SESSION CREATE STYLE=RAW DESTINATION=TRANSIENT\n< SESSION STATUS RESULT=INVALID_ID*",
	"ID with a space":   "HELLO> SESSION CREATE STYLE=RAW ID=\"a b\" DESTINATION=TRANSIENT\n< SESSION STATUS RESULT=INVALID_ID*",
	"bad protocol":      "HELLO> SESSION CREATE STYLE=RAW ID=a DESTINATION=TRANSIENT PROTOCOL=256\n< SESSION STATUS RESULT=I2P_ERROR MESSAGE=\"PROTOCOL=*",
	"no UDP":            "HELLO> SESSION CREATE STYLE=RAW ID=a DESTINATION=TRANSIENT PORT=9\n< SESSION STATUS RESULT=I2P_ERROR MESSAGE=\"PORT:*",
	"retry after error": "HELLO> SESSION CREATE STYLE=X\n< SESSION STATUS RESULT=I2P_ERROR*\n> SESSION CREATE STYLE=RAW ID=a DESTINATION=TRANSIENT PROTOCOL=6\n< SESSION STATUS RESULT=OK*",
	"two sessions":      "SESSION> SESSION CREATE STYLE=RAW ID=b DESTINATION=TRANSIENT\n< SESSION STATUS RESULT=I2P_ERROR MESSAGE=\"this connection*",

	"me":            "HELLO> NAMING LOOKUP NAME=ME\n< NAMING REPLY RESULT=OK NAME=ME VALUE={PUB}",
	"host name":     "HELLO> NAMING LOOKUP NAME=peer.i2p OPTIONS=true\r\n< NAMING REPLY RESULT=OK NAME=peer.i2p VALUE={PEER}",
	"base64":        "HELLO> NAMING LOOKUP NAME={PUB}\n< NAMING REPLY RESULT=OK NAME={PUB} VALUE={PUB}",
	"overlong name": "HELLO> NAMING LOOKUP NAME={PUB}{PUB}\n< NAMING REPLY RESULT=INVALID_KEY*",
	"not found":     "HELLO> NAMING LOOKUP NAME=x.i2p\n< NAMING REPLY RESULT=KEY_NOT_FOUND NAME=x.i2p MESSAGE=*",
	"not a name":    "HELLO> NAMING LOOKUP NAME=\"x y\"\n< NAMING REPLY RESULT=INVALID_KEY NAME=\"x y\" MESSAGE=*",
	"no name":       "HELLO> NAMING LOOKUP\n< NAMING REPLY RESULT=INVALID_KEY*",

	"keys":                "HELLO> DEST GENERATE SIGNATURE_TYPE=7\n< DEST REPLY PUB=*\n> DEST GENERATE SIGNATURE_TYPE=eddsa_sha512_ed25519\n< DEST REPLY PUB=*",
	"default keys":        "HELLO> DEST GENERATE\n< DEST REPLY PUB=*",
	"old keys":            "HELLO> DEST GENERATE SIGNATURE_TYPE=DSA_SHA1\n< DEST REPLY PUB=*",
	"no such keys":        "HELLO> DEST GENERATE SIGNATURE_TYPE=GOST\n< DEST REPLY RESULT=I2P_ERROR MESSAGE=\"SIGNATURE_TYPE=GOST*",
	"no SIZE":             "SESSION> RAW SEND DESTINATION={PUB}\n< SESSION STATUS RESULT=I2P_ERROR MESSAGE=\"RAW SEND needs SIZE*\n.",
	"zero SIZE":           "SESSION> RAW SEND DESTINATION={PUB} SIZE=0\n< SESSION STATUS RESULT=I2P_ERROR*\n.",
	"huge SIZE":           "SESSION> RAW SEND DESTINATION={PUB} SIZE=99999999999999999999\n< SESSION STATUS RESULT=I2P_ERROR*\n.",
	"no session":          "HELLO> RAW SEND DESTINATION={PUB} SIZE=2\nx\n< SESSION STATUS RESULT=I2P_ERROR MESSAGE=\"RAW SEND without*",
	"send without status": "SESSION> RAW SEND SIZE=1\n> \n> PING\n< PONG",
}

func TestDialogues(t *testing.T) {
	for name, script := range dialogues {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { runDialogue(t, script) })
		})
	}
}

func runDialogue(t *testing.T, script string) {
	h := newFakeRouter(t)
	other, _ := i2p.GenerateKeys()
	script = strings.NewReplacer("{NOKEYS}", keylessBase64(h.dest), "{PUB}", h.dest.Base64(), "{B32}", h.dest.Base32(),
		"{OTHER}", keylessBase64(other.Destination), "{KEYS}", h.keys, "{PEER}", h.peer.Base64()).Replace(script)
	script = strings.Replace(script, "SESSION>", "HELLO> SESSION CREATE STYLE=RAW ID=a DESTINATION=TRANSIENT\n< SESSION STATUS RESULT=OK*\n>", 1)
	script = strings.Replace(script, "HELLO>", "> HELLO VERSION\n< HELLO REPLY RESULT=OK*\n>", 1)
	k := newLineClient(t, dial(newTestServer(t, h)))
	for line := range strings.SplitSeq(script, "\n") {
		switch want, reply := strings.CutPrefix(line, "< "); {
		case line == ".":
			k.expectClosed()
		case reply:
			k.expect(want)
		default:
			k.send(strings.TrimPrefix(line, "> ") + "\n")
		}
	}
}
