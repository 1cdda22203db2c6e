// Package samtest is a scripted SAM port for a client that opens streams. It builds no tunnels.
//
//	addr := samtest.Bridge{Dial: dial}.Start(t)
package samtest

import (
	"bufio"
	"context"
	"io"
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit"
)

// A Bridge answers as a router does that can reach every address.
type Bridge struct {
	// Dial opens a stream to the b32 address that was looked up.
	Dial func(ctx context.Context, address string) (net.Conn, error)
	// Edit, if set, gets each command with its usual reply, and returns the reply to send. With "" the
	// connection closes instead.
	Edit func(command, reply string) string
	// SessionClosed, if set, is called when the connection of a session has closed.
	SessionClosed func()
}

// Start serves until the test ends, and returns the host:port.
func (b Bridge) Start(tb testing.TB) string {
	ln := testkit.Must(net.Listen("tcp", "127.0.0.1:0"))
	var serving sync.WaitGroup
	tb.Cleanup(func() {
		ln.Close()
		serving.Wait()
	})
	serving.Go(func() {
		for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
			serving.Go(func() { b.serve(tb.Context(), conn) })
		}
	})
	return ln.Addr().String()
}

func (b Bridge) serve(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	reader := bufio.NewReader(conn)
	for {
		command, err := reader.ReadString('\n')
		if err != nil {
			return
		}
		if b.SessionClosed != nil && strings.HasPrefix(command, "SESSION") {
			defer b.SessionClosed()
		}
		reply := replyTo(command)
		if b.Edit != nil {
			reply = b.Edit(command, reply)
		}
		if _, err := io.WriteString(conn, reply); err != nil || reply == "" {
			return
		}
		if reply == streamOK {
			b.relay(ctx, conn, reader, valueOf(command, "DESTINATION"))
			return
		}
	}
}

const streamOK = "STREAM STATUS RESULT=OK\n"

// replyTo resolves each name to itself, which lets Dial use it.
func replyTo(command string) string {
	switch verb, _, _ := strings.Cut(command, " "); verb {
	case "HELLO":
		return "HELLO REPLY RESULT=OK VERSION=3.1\n"
	case "DEST":
		keys := testkit.Must(i2p.GenerateKeys())
		return "DEST REPLY PUB=" + keys.Destination.Base64() + " PRIV=" + keys.Base64() + "\n"
	case "SESSION":
		return "SESSION STATUS RESULT=OK DESTINATION=" + valueOf(command, "DESTINATION") + "\n"
	case "NAMING":
		name := valueOf(command, "NAME")
		return "NAMING REPLY RESULT=OK NAME=" + name + " VALUE=" + name + "\n"
	case "STREAM":
		return streamOK
	}
	return ""
}

func valueOf(command, key string) string {
	for field := range strings.FieldsSeq(command) {
		if value, found := strings.CutPrefix(field, key+"="); found {
			return value
		}
	}
	return ""
}

func (b Bridge) relay(ctx context.Context, to io.Writer, from io.Reader, address string) {
	stream, err := b.Dial(ctx, address)
	if err != nil {
		return
	}
	defer stream.Close()
	go func() {
		defer stream.Close()
		_, _ = io.Copy(stream, from) // the client sees any failure as a closed connection
	}()
	_, _ = io.Copy(to, stream)
}
