package machinetest

import (
	"context"
	"net"
	"sync"
)

// dialLAN connects a machine to an address, and counts that in Dials once it has failed or has carried data.
func (w *World) dialLAN(ctx context.Context, machine, address string) (net.Conn, error) {
	count := sync.OnceFunc(func() { w.Dials.Add(1) })
	conn, err := w.LAN.Dial(ctx, machine, address)
	if err != nil {
		count()
		return nil, err
	}
	return countedConn{conn, count}, nil
}

type countedConn struct {
	net.Conn
	count func()
}

func (c countedConn) Write(b []byte) (int, error) {
	c.count()
	return c.Conn.Write(b)
}
