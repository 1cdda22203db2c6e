//go:build !linux

package ssu2

import "syscall"

func newBatcher(conn PacketConn) batcher { return &unbatched{conn: conn} }

func freeBind(_, _ string, _ syscall.RawConn) error { return nil }
