package sambridge

import (
	"cmp"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/test/i2pd/samclient"
	"github.com/onelease/onelease/test/switches"
)

// TestCrossing checks that a client cannot use the sessions of another user or of the anonymous
// user with any command, and that those sessions receive nothing as a result.
func TestCrossing(t *testing.T) {
	switches.SkipUnlessLong(t)
	w := startWorld(t, processConfig{Users: [][2]string{{"alice", "a"}, {"bob", "b"}}})
	alice := w.openUserSessions(t, "USER=alice PASSWORD=a")
	anonymous := w.openUserSessions(t, "")
	for _, intruder := range []struct {
		name, credentials string
		victim            *userSessions
	}{
		{"bob on alice's", "USER=bob PASSWORD=b", alice},
		{"anonymous on alice's", "", alice},
		{"bob on anonymous sessions", "USER=bob PASSWORD=b", anonymous},
	} {
		t.Run(intruder.name, func(t *testing.T) { w.intrude(t, intruder.credentials, intruder.victim) })
	}
	t.Run("by UDP on alice's", func(t *testing.T) { w.intrudeByUDP(t, alice) })
	alice.checkQuiet(t)
	anonymous.checkQuiet(t)
}

// A userSessions holds a user's control connections, with one session of each style and a PRIMARY
// session with one subsession of each style.
type userSessions struct {
	user     string
	sessions map[string]*controlConn // by ID
	subs     []string
}

// ids returns the IDs of the sessions, which an intruder might guess.
func (v *userSessions) ids() []string {
	ids := append([]string(nil), v.subs...)
	for id := range v.sessions {
		ids = append(ids, id)
	}
	return ids
}

func (w *bridgeFixture) openUserSessions(t *testing.T, credentials string) *userSessions {
	t.Helper()
	name := cmp.Or(strings.TrimPrefix(strings.Split(credentials, " ")[0], "USER="), "nobody")
	v := &userSessions{user: credentials, sessions: map[string]*controlConn{}}
	for _, style := range []string{"STREAM", "DATAGRAM", "RAW", "PRIMARY"} {
		id := name + "-" + style
		c := w.mustDialogue(t, credentials)
		c.expect(t, fmt.Sprintf("SESSION CREATE STYLE=%s ID=%s DESTINATION=TRANSIENT SIGNATURE_TYPE=7 inbound.quantity=1 outbound.quantity=1", style, id), "RESULT=OK")
		v.sessions[id] = c
	}
	primary := v.sessions[name+"-PRIMARY"]
	for i, style := range []string{"STREAM", "DATAGRAM PORT=9", "RAW PORT=9"} { // ports without a listener
		id := fmt.Sprintf("%s-sub-%d", name, i)
		primary.expect(t, fmt.Sprintf("SESSION ADD STYLE=%s ID=%s FROM_PORT=%d", style, id, 100+i), "RESULT=OK")
		v.subs = append(v.subs, id)
	}
	return v
}

// mustDialogue opens a control connection that is closed when the test finishes.
func (w *bridgeFixture) mustDialogue(t *testing.T, credentials string) *controlConn {
	t.Helper()
	c, err := w.dialogueAs(t.Context(), credentials)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// expect sends line and checks that the reply contains want.
func (c *controlConn) expect(t *testing.T, line, want string) string {
	t.Helper()
	answer, err := c.roundTrip(line)
	if err != nil || !strings.Contains(answer, want) {
		t.Fatalf("reply to %.60q = %.100q, %v; want %q", line, answer, err, want)
	}
	return answer
}

// intrude tries every command that names a session. Each uses a new connection, because some
// commands close theirs.
func (w *bridgeFixture) intrude(t *testing.T, credentials string, v *userSessions) {
	to := newDestination()
	for _, id := range v.ids() {
		for _, line := range []string{
			"STREAM CONNECT ID=" + id + " DESTINATION=" + to,
			"STREAM ACCEPT ID=" + id,
			"STREAM FORWARD ID=" + id + " PORT=9",
		} {
			w.mustDialogue(t, credentials).expect(t, line, "RESULT=INVALID_ID")
		}
		answer, err := w.mustDialogue(t, credentials).roundTrip("SESSION REMOVE ID=" + id)
		if err == nil && strings.Contains(answer, "RESULT=OK") {
			t.Errorf("reply to SESSION REMOVE of %s = %q, want an error", id, answer)
		}
	}
	w.intrudeFromOwn(t, credentials, v)
}

// intrudeFromOwn checks that a PRIMARY session adds and removes only its own subsessions, even if
// it uses another user's IDs.
func (w *bridgeFixture) intrudeFromOwn(t *testing.T, credentials string, v *userSessions) {
	own := w.mustDialogue(t, credentials)
	own.expect(t, "SESSION CREATE STYLE=PRIMARY ID=intruder DESTINATION=TRANSIENT SIGNATURE_TYPE=7 inbound.quantity=1 outbound.quantity=1", "RESULT=OK")
	for _, id := range v.ids() {
		if answer, err := own.roundTrip("SESSION REMOVE ID=" + id); err != nil || strings.Contains(answer, "RESULT=OK") {
			t.Errorf("reply to SESSION REMOVE of %s = %q, %v; want an error reply", id, answer, err)
		}
	}
	for i, id := range v.subs {
		own.expect(t, fmt.Sprintf("SESSION ADD STYLE=STREAM ID=%s FROM_PORT=%d", id, 200+i), "RESULT=OK")
		own.expect(t, "SESSION REMOVE ID="+id, "RESULT=OK")
	}
	own.Close()
}

// intrudeByUDP sends datagrams with alice's session IDs to an anonymous session, and checks that
// they do not arrive.
func (w *bridgeFixture) intrudeByUDP(t *testing.T, alice *userSessions) {
	listening, err := samclient.Open(t.Context(), w.addrs.SAM, samclient.Options{UDPAddr: w.addrs.UDP})
	if err != nil {
		t.Fatal(err)
	}
	defer listening.Close()
	control := w.mustDialogue(t, "")
	control.expect(t, "SESSION CREATE STYLE=DATAGRAM ID=honest DESTINATION=TRANSIENT SIGNATURE_TYPE=7 inbound.quantity=1 outbound.quantity=1", "RESULT=OK")
	udp, err := net.Dial("udp", w.addrs.UDP)
	if err != nil {
		t.Fatal(err)
	}
	defer udp.Close()
	for end := time.Now().Add(time.Minute); time.Now().Before(end); {
		for _, id := range alice.ids() {
			fmt.Fprintf(udp, "3.3 %s %s\nforged", id, listening.Destination())
		}
		fmt.Fprintf(udp, "3.3 honest %s\nhonest", listening.Destination())
		select {
		case d := <-listening.Datagrams():
			if string(d.Payload) != "honest" {
				t.Errorf("received %q, want only the honest datagram", d.Payload)
			}
			return
		case <-time.After(200 * time.Millisecond):
		}
	}
	t.Error("timed out waiting for the datagram sent with the client's own ID")
}

// checkQuiet checks that each session's connection received nothing, by verifying that the reply to
// a PING is its first line.
func (v *userSessions) checkQuiet(t *testing.T) {
	t.Helper()
	for id, c := range v.sessions {
		if answer, err := c.roundTrip("PING " + id); err != nil || answer != "PONG "+id {
			t.Errorf("%s received %.60q, %v; want PONG", id, answer, err)
		}
	}
}
