package backend

import (
	"context"
	"testing"
	"time"

	"github.com/onelease/onelease/backend/pluginpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit"
)

// sayGoodbye only waits in ReadFrom, and then sends a datagram while it would save.
func sayGoodbye(_ context.Context, node Node) error {
	conn, err := node.ListenPacket(Datagram, 7)
	if err != nil {
		return err
	}

	visitor := i2p.NewAddr(node.Destination(), 1)
	for err == nil {
		conn.SetReadDeadline(time.Time{})
		_, _, err = conn.ReadFrom(make([]byte, 100))
	}
	if _, err := conn.WriteTo([]byte("goodbye"), visitor); err != nil {
		panic(err)
	}
	return err
}

func TestPluginStopsInReadFrom(t *testing.T) {
	t.Parallel()
	h := startPlugin(t, "goodbye")
	testkit.Check(t, h.begin(""))
	conn := receiveWithin(t, "the port is connected", h.packets)
	conn.Begin()
	time.Sleep(100 * time.Millisecond) // the service is usually reading by then

	drain := &pluginpb.Drain{LimitMs: 1000, GraceMs: time.Hour.Milliseconds()}
	h.send(&pluginpb.ToPlugin{Message: &pluginpb.ToPlugin_Drain{Drain: drain}})
	buffer := make([]byte, 100)
	conn.SetReadDeadline(time.Now().Add(testkit.HangLimit))
	if n, _, err := conn.ReadFrom(buffer); string(buffer[:n]) != "goodbye" {
		t.Errorf("datagram after the loop = %q, %v; want goodbye", buffer[:n], err)
	}
	if err := receiveWithin(t, "Run returns", h.runErr); err != nil {
		t.Errorf("Run = %v, want a clean stop", err)
	}
}
