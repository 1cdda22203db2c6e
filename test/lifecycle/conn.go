package lifecycle

import (
	"fmt"
	"net"
	"testing"

	"golang.org/x/net/nettest"

	"github.com/onelease/onelease/backend"
)

// CheckConns runs nettest.TestConn on streams from node to itself. That tests mostly one end, so each has a turn.
func CheckConns(t *testing.T, node backend.Node) {
	ln, err := node.Listen(linesPort)
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()

	connect := func() (dialed, accepted net.Conn, stop func(), err error) {
		dialed, err = node.DialContext(t.Context(), "i2p", fmt.Sprint(backend.AddressOf(node), ":", linesPort))
		if err != nil {
			return nil, nil, nil, err
		}
		accepted, err = ln.Accept()
		stop = func() {
			backend.Reset(dialed)
			backend.Reset(accepted)
		}
		return dialed, accepted, stop, err
	}

	t.Run("dialed", func(t *testing.T) { nettest.TestConn(t, connect) })
	t.Run("accepted", func(t *testing.T) {
		nettest.TestConn(t, func() (net.Conn, net.Conn, func(), error) {
			dialed, accepted, stop, err := connect()
			return accepted, dialed, stop, err
		})
	})
}
