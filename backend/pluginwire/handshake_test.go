package pluginwire

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"testing"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/test/testkit"
)

var secret = Token{1, 2, 3}

// serveOne acts as the host for one connection, and returns the path of its socket.
func serveOne(t *testing.T, serve func(Preface, net.Conn)) (socket string) {
	ln := listen(t)
	done := make(chan struct{})
	go func() {
		defer close(done)
		raw, err := ln.Accept()
		if err != nil {
			return
		}
		p, err := ReadPreface(raw)
		if err != nil || !p.Token.Equal(secret) {
			t.Errorf("ReadPreface = %+v, %v; want the test's token", p, err)
		}
		serve(p, raw)
	}()
	t.Cleanup(func() { ln.Close(); <-done })
	return ln.Addr().String()
}

func TestDialStream(t *testing.T) {
	local, remote := newAddr(t, 0), newAddr(t, 80)
	ctx, cancel := context.WithTimeout(t.Context(), testkit.HangLimit)
	defer cancel()
	conn, err := DialStream(ctx, serveOne(t, func(p Preface, raw net.Conn) {
		c := NewConn(raw)
		address, timeout, err := c.ReadDial()
		if p.Role != Dials || address != "a.i2p:80" || timeout <= 0 || timeout > testkit.HangLimit || err != nil {
			t.Errorf("preface = %+v, ReadDial = %q, %v, %v; want role Dials, a.i2p:80 and the context's timeout", p, address, timeout, err)
		}
		ctx, stop := c.Watch(context.WithoutCancel(t.Context()))
		if ctx.Err() != nil {
			t.Error("Watch context is canceled while the plugin is still dialling")
		}
		stop()
		if err := c.Begin(local, remote); err != nil {
			t.Error(err)
		}
		io.Copy(c, c)
		c.Close()
	}), secret, "a.i2p:80")
	if err != nil {
		t.Fatal(err)
	}
	cancel() // must not affect the established stream
	if *conn.LocalAddr().(*i2p.Addr) != *local || *conn.RemoteAddr().(*i2p.Addr) != *remote {
		t.Errorf("addresses = %v, %v; want %v, %v", conn.LocalAddr(), conn.RemoteAddr(), local, remote)
	}
	io.WriteString(conn, "hello")
	conn.CloseWrite()
	if got, err := io.ReadAll(conn); string(got) != "hello" || err != nil {
		t.Errorf("ReadAll = %q, %v; want \"hello\"", got, err)
	}
}

func TestAcceptStreamRefused(t *testing.T) {
	_, err := AcceptStream(t.Context(), serveOne(t, func(p Preface, raw net.Conn) {
		if p.Role != Accepts || p.ID != 7 {
			t.Errorf("preface = %+v, want role Accepts and ID 7", p)
		}
		NewConn(raw).Refuse(streaming.ErrReset)
	}), secret, 7)
	checkError(t, "refused AcceptStream", err, streaming.ErrReset)
	_, err = AcceptStream(t.Context(), serveOne(t, func(_ Preface, raw net.Conn) { raw.Close() }), secret, 7)
	checkError(t, "AcceptStream from a host that exits", err, ErrBroken)
	_, err = DialStream(t.Context(), "nowhere", secret, strings.Repeat("x", maxControl))
	checkError(t, "DialStream to an overlong name", err, i2p.ErrInvalid)
	_, err = AcceptStream(t.Context(), testkit.SocketDir(t)+"/none", secret, 7)
	checkError(t, "AcceptStream without a socket", err, os.ErrNotExist)
}

// TestDialGivenUp checks that a plugin that cancels a dial also cancels the dial on the host.
func TestDialGivenUp(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	errCanceled := errors.New("canceled by the test")
	_, err := DialStream(ctx, serveOne(t, func(_ Preface, raw net.Conn) {
		c := NewConn(raw)
		if _, timeout, err := c.ReadDial(); timeout != 0 || err != nil {
			t.Errorf("ReadDial timeout = %v, %v; want 0, nil", timeout, err)
		}
		dial, stop := c.Watch(context.WithoutCancel(t.Context()))
		cancel(errCanceled)
		await(t, "the host's dial to be canceled", dial.Done())
		stop()
		checkError(t, "cause of the host's dial context", context.Cause(dial), ErrBroken)
		raw.Close()
	}), secret, "a.i2p")
	checkError(t, "DialStream", err, errCanceled)
}
