// Command echo is a minimal backend. It replies to each datagram with the same text in upper case.
//
// Run it against one or more frontends of a Destination:
//
//	go run ./examples/echo echo.dat 127.0.0.1:7656 127.0.0.1:7657
//
// The first argument is the Destination's key file. The others are the SAM addresses of its
// frontends.
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "echo:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	if len(args) < 2 {
		return errors.New("usage: echo KEYFILE FRONTEND [FRONTEND ...]")
	}
	keys, err := i2p.ReadKeyFile(args[0])
	if err != nil {
		return err
	}
	cfg := backend.Config{Destination: keys.Destination, Signer: keys}
	for _, addr := range args[1:] {
		cfg.Frontends = append(cfg.Frontends, backend.Frontend{Addr: addr})
	}
	host, err := backend.NewHost(cfg)
	if err != nil {
		return err
	}
	fmt.Println("send datagrams to", keys.Destination.Base32())
	return backend.Run(ctx, host, backend.ServiceFunc(shout))
}

// shout implements the service. The framework chooses the frontend for each reply, and migrates the
// visitor if that frontend fails.
func shout(ctx context.Context, node backend.Node) error {
	conn, err := node.ListenPacket(backend.Datagram, 0)
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	buffer := make([]byte, 32<<10)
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
