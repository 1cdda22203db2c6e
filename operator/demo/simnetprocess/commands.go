package simnetprocess

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"time"

	"github.com/onelease/onelease/i2p/i2cp"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/internal/memconn"
)

// commands act on one simulated stock router.
var commands = map[string]func(*simnet.Router){
	"kill": (*simnet.Router).Kill,
	"hang": (*simnet.Router).Freeze,
	"start": func(r *simnet.Router) {
		r.Thaw()
		r.Restart()
	},
}

const requestTimeout = 10 * time.Second

// commandDone is the reply to a command.
const commandDone = "done\n"

// SendCommand sends a command to the router's I2CP port. This is unambiguous because no I2CP
// client's first byte is a letter.
func SendCommand(ctx context.Context, addr, name string) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return fmt.Errorf("onelease simnet is not running with --i2cp %s: %w", addr, err)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	io.WriteString(conn, name+"\n") // a failed write surfaces as a missing reply
	if answer, err := bufio.NewReader(conn).ReadString('\n'); answer != commandDone {
		return fmt.Errorf("%s is not a router of onelease simnet: %w", addr, cmp.Or(err, i2cp.ErrProtocol))
	}
	return nil
}

// serveEmbedded serves I2CP clients and commands on one port.
func serveEmbedded(ctx context.Context, router *simnet.Router, ln net.Listener) error {
	clients := memconn.Listen(ln.Addr().String())
	defer clients.Close()
	go func() { _ = router.ServeI2CP(clients) }() // until clients is closed
	for {
		conn, err := ln.Accept()
		if err != nil {
			return err
		}
		go func() {
			in := bufio.NewReader(conn)
			if first, err := in.Peek(1); err != nil || first[0] != i2cp.ProtocolByte {
				serveCommand(router, conn, in)
				return
			}
			if err := clients.Hand(ctx, peekedConn{conn, in}); err != nil {
				conn.Close()
			}
		}()
	}
}

// serveCommand reads and runs a command.
func serveCommand(router *simnet.Router, conn net.Conn, in *bufio.Reader) {
	defer conn.Close()
	line, _ := in.ReadSlice('\n') // an overlong line matches no command
	if act := commands[strings.TrimSuffix(string(line), "\n")]; act != nil {
		act(router)
		io.WriteString(conn, commandDone)
	}
}

// A peekedConn is a connection whose first bytes have been read into a bufio.Reader.
type peekedConn struct {
	net.Conn
	in *bufio.Reader
}

func (c peekedConn) Read(b []byte) (int, error) { return c.in.Read(b) }
