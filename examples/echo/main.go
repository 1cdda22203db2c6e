// Command echo answers each datagram with the same text in upper case. With an address and a text, it sends
// one instead. Try it on a private network, with each command in its own terminal, and with the address
// that it prints:
//
//	onelease simnet --network network.toml
//	go run ./examples/echo
//	go run ./examples/echo zrtm...htq.b32.i2p hello
//	HELLO
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p"
)

const (
	maxDatagram   = 32 << 10
	attempts      = 12
	retryInterval = 5 * time.Second
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second Ctrl-C exits immediately
	if err := run(ctx, os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, args []string) error {
	config := onelease.Config{OwnRouter: true, Network: "network.toml"}
	switch len(args) {
	case 0:
		config.Dir = "echo-site"
		config.Service = backend.ServiceFunc(shout)
	case 2:
		config.Dir = "visitor"
		config.Service = question{address: args[0], text: args[1]}
	default:
		return errors.New("usage: echo [ADDRESS TEXT]")
	}
	return onelease.Run(ctx, config)
}

// shout answers datagrams until ctx is canceled.
func shout(ctx context.Context, node backend.Node) error {
	conn, err := node.ListenPacket(backend.Datagram, 0)
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	fmt.Println("send datagrams to", backend.AddressOf(node))

	buffer := make([]byte, maxDatagram)
	for {
		n, from, err := conn.ReadFrom(buffer)
		if err != nil {
			return err // Run ignores this error once ctx is canceled
		}
		if _, err := conn.WriteTo(bytes.ToUpper(buffer[:n]), from); err != nil {
			node.Logger().Debug("cannot send reply", "err", err)
		}
	}
}

// A question is a Service that sends a datagram, prints the reply, and returns.
type question struct{ address, text string }

// Serve repeats the question, since datagrams may be lost, and a new site needs time to be found.
func (q question) Serve(ctx context.Context, node backend.Node) error {
	to, err := i2p.ParseAddr(q.address + ":0")
	if err != nil {
		return err
	}
	conn, err := node.ListenPacket(backend.Datagram, 0)
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()

	reply := make([]byte, maxDatagram)
	for range attempts {
		_, sendErr := conn.WriteTo([]byte(q.text), to)
		conn.SetReadDeadline(time.Now().Add(retryInterval))
		n, _, readErr := conn.ReadFrom(reply)
		if readErr == nil {
			fmt.Printf("%s\n", reply[:n])
			return nil
		}
		err = errors.Join(sendErr, readErr)
	}
	return fmt.Errorf("no reply from %s: %w", q.address, err)
}
