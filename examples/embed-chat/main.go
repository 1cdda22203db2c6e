// Command embed-chat is a line-based chat room over streams. It relays each line to all other
// visitors.
//
// Without arguments it runs on an in-process I2P network, where three simulated visitors join and
// chat:
//
//	go run ./examples/embed-chat
//
// To run it on real routers, pass their I2CP addresses. Then connect to port 6667 with a SAM client
// or a client tunnel:
//
//	go run ./examples/embed-chat --dir chat-state --member 127.0.0.1:7654 --publisher 127.0.0.1:7664
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/test/embedded"
)

// port is the I2P port on which the room listens.
const port = 6667

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, os.Args[1:], os.Stdout); err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "embed-chat:", err)
		os.Exit(1)
	}
}

// newRoom returns the chat service.
func newRoom() backend.Service {
	r := &room{visitors: map[*visitor]bool{}}
	return backend.Listener(port, r.serve)
}

func run(ctx context.Context, args []string, out io.Writer) error {
	var config onelease.Config
	flags := flag.NewFlagSet("embed-chat", flag.ContinueOnError)
	flags.StringVar(&config.Dir, "dir", "", "directory for the Destination's keys and state (real routers only)")
	flags.Func("member", "I2CP host:port of a serving router (repeatable)", func(addr string) error {
		return addRouter(&config, onelease.Router{Addr: addr, Member: true})
	})
	flags.Func("publisher", "I2CP host:port of a publishing router", func(addr string) error {
		return addRouter(&config, onelease.Router{Addr: addr, Publisher: true, DontPublish: frontend.Auto})
	})
	if err := flags.Parse(args); err != nil {
		return err
	}
	config.Service = newRoom()
	if len(config.Routers) == 0 {
		return runEmbedded(ctx, config, out)
	}
	config.Service = backend.Services(config.Service, backend.ServiceFunc(func(_ context.Context, node backend.Node) error {
		fmt.Fprintf(out, "listening on %s:%d\n", node.Destination().Base32(), port)
		return nil
	}))
	return onelease.Run(ctx, config)
}

func addRouter(config *onelease.Config, r onelease.Router) error {
	r.Name = fmt.Sprintf("router-%d", len(config.Routers)+1)
	config.Routers = append(config.Routers, r)
	return nil
}

// runEmbedded runs the room on an in-process network and prints a sample conversation.
func runEmbedded(ctx context.Context, config onelease.Config, out io.Writer) error {
	network := embedded.Start(embedded.Config{})
	defer network.Close()
	config.Routers = network.Routers()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	demo := backend.ServiceFunc(func(ctx context.Context, node backend.Node) error {
		defer cancel()
		return runDemo(ctx, network, fmt.Sprintf("%s:%d", node.Destination().Base32(), port), out)
	})
	config.Service = backend.Services(config.Service, demo)
	return onelease.Run(ctx, config)
}
