package sambridge

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/test/testkit"
)

// FuzzConversation sends arbitrary input to a bridge that has no router. The bridge must close the
// connection when the client does, leave nothing behind, and not affect another user's session.
func FuzzConversation(f *testing.F) {
	for _, d := range dialogues {
		var input strings.Builder
		for line := range strings.SplitSeq(d.text, "\n") {
			if text, ok := strings.CutPrefix(line, ">"); ok {
				input.WriteString(strings.TrimPrefix(text, " ") + "\n")
			}
		}
		f.Add([]byte(input.String()))
	}
	for _, line := range []string{
		"SESSION CREATE STYLE=STREAM ID=a DESTINATION=TRANSIENT i2cp.accessList=x,y i2cp.enableAccessList=true inbound.quantity=2",
		"SESSION CREATE STYLE=RAW ID=a DESTINATION=TRANSIENT PORT=7 HOST=::1 HEADER=true PROTOCOL=18",
		"STREAM FORWARD ID=theirs PORT=80 HOST=10.0.0.1 SSL=true", "DATAGRAM SEND DESTINATION=x.i2p SIZE=3\nabc",
		"RAW SEND DESTINATION=x.i2p SIZE=70000 PROTOCOL=6", "NAMING LOOKUP NAME=ME", "DEST GENERATE SIGNATURE_TYPE=11",
	} {
		f.Add([]byte("HELLO VERSION\n" + line + "\n"))
	}
	f.Fuzz(func(t *testing.T, input []byte) {
		b := offlineBridge(t)
		otherSession := &session{b: b, ID: "theirs", User: "somebody"}
		otherSession.ready.Store(true)
		if err := b.sessions.add(otherSession); err != nil {
			t.Fatal(err)
		}
		clientConn, serverConn := memconn.Pair("bridge")
		done := make(chan struct{})
		go func() {
			b.serve(serverConn, true)
			close(done)
		}()
		go io.Copy(io.Discard, clientConn)
		clientConn.Write(input)
		clientConn.CloseWrite()
		select {
		case <-done:
		case <-time.After(testkit.HangLimit):
			t.Fatal("serve did not return after the client closed the connection")
		}
		clientConn.Close()
		if all := b.sessions.all(); len(all) != 1 || all[0] != otherSession || len(b.sessions.byKey) != 1 || b.conns.len() != 0 {
			t.Fatalf("got %d sessions and %d connections, want only the other user's session", len(b.sessions.byKey), b.conns.len())
		}
	})
}

// offlineBridge returns a bridge whose router cannot be reached.
func offlineBridge(t *testing.T) *Bridge {
	dial := func(context.Context) (net.Conn, error) { return nil, errors.New("the router is unreachable") }
	logger := slog.New(slog.DiscardHandler)
	hosting, err := onelease.NewHosting(onelease.HostingConfig{
		Routers: []onelease.Router{{Name: "r", Dial: dial, Member: true, Publisher: true, Simulated: true}}, Logger: logger,
	})
	if err != nil {
		t.Fatal(err)
	}
	b, err := New(Config{
		Hosting: hosting, Listeners: []net.Listener{memconn.Listen("bridge")}, Logger: logger,
		Limits: Limits{OpenTime: time.Millisecond},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		b.cancel()
		hosting.Close()
	})
	return b
}
