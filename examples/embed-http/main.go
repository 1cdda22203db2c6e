// Command embed-http serves a web site from a single process, which contains both the HTTP handler
// and a Destination on several routers.
//
// Without arguments it runs on an in-process I2P network, where another Destination fetches the
// page:
//
//	go run ./examples/embed-http
//	go run ./examples/embed-http --serve        # keeps running until Ctrl-C
//	go run ./examples/embed-http --serve --admin 127.0.0.1:7680   # with a status page and metrics
//
// To run it on real routers, pass their I2CP addresses:
//
//	go run ./examples/embed-http --dir site-state --member 127.0.0.1:7654 --member 127.0.0.1:7664 --publisher 127.0.0.1:7674
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/signal"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/monitor"
	"github.com/onelease/onelease/test/embedded"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, os.Args[1:], os.Stdout); err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "embed-http:", err)
		os.Exit(1)
	}
}

// page serves the site's only page.
func page(w http.ResponseWriter, r *http.Request) {
	fmt.Fprintf(w, "This is one Destination on several routers.\nYou are %s.\n", backend.RemoteOf(r.Context()).Hash.Base32())
}

func run(ctx context.Context, args []string, out io.Writer) error {
	var config onelease.Config
	flags := flag.NewFlagSet("embed-http", flag.ContinueOnError)
	flags.StringVar(&config.Dir, "dir", "", "directory for the Destination's keys and state (real routers only)")
	serve := flags.Bool("serve", false, "keep running until Ctrl-C after fetching the page")
	admin := flags.String("admin", "", "loopback host:port for the status page, checks and metrics")
	flags.Func("member", "I2CP host:port of a serving router (repeatable)", func(addr string) error {
		return addRouter(&config, onelease.Router{Addr: addr, Member: true})
	})
	flags.Func("publisher", "I2CP host:port of a publishing router", func(addr string) error {
		return addRouter(&config, onelease.Router{Addr: addr, Publisher: true, DontPublish: frontend.Auto})
	})
	if err := flags.Parse(args); err != nil {
		return err
	}
	config.Service = backend.HTTP(80, http.HandlerFunc(page))
	if len(config.Routers) == 0 {
		return runEmbedded(ctx, config, *serve, *admin, out)
	}
	config.Service = backend.Services(config.Service, backend.ServiceFunc(func(_ context.Context, node backend.Node) error {
		fmt.Fprintf(out, "the site is http://%s/\n", node.Destination().Base32())
		return nil
	}))
	return runNode(ctx, config, *admin, out)
}

// runNode is like onelease.Run, but also serves the Node's status at the admin address, if there is one.
func runNode(ctx context.Context, config onelease.Config, admin string, out io.Writer) error {
	if admin == "" {
		return onelease.Run(ctx, config)
	}
	ln, err := net.Listen("tcp", admin)
	if err != nil {
		return err
	}
	defer ln.Close()
	fmt.Fprintf(out, "the status page is http://%s/\n", ln.Addr())
	node, err := onelease.Start(config)
	if err != nil {
		return err
	}
	handler, err := monitor.New(node, monitor.Options{})
	if err != nil {
		return errors.Join(err, node.Close())
	}
	defer handler.Close()
	go http.Serve(ln, handler)
	select {
	case <-ctx.Done():
	case <-node.Done():
	}
	return node.Close()
}

func addRouter(config *onelease.Config, r onelease.Router) error {
	r.Name = fmt.Sprintf("router-%d", len(config.Routers)+1)
	config.Routers = append(config.Routers, r)
	return nil
}

// runEmbedded runs the site on an in-process network and prints the page as a visitor receives it.
// The fetch runs as a service, because the address is known only once services start.
func runEmbedded(ctx context.Context, config onelease.Config, serve bool, admin string, out io.Writer) error {
	network := embedded.Start(embedded.Config{})
	defer network.Close()
	config.Routers = network.Routers()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	visit := backend.ServiceFunc(func(ctx context.Context, node backend.Node) error {
		if err := fetch(ctx, network.Remote(), node.Destination().Base32(), out); err != nil {
			return err
		}
		if !serve {
			cancel()
		}
		return nil
	})
	config.Service = backend.Services(config.Service, visit)
	return runNode(ctx, config, admin, out)
}

// fetch requests the page through remote and prints it.
func fetch(ctx context.Context, remote *embedded.Remote, b32 string, out io.Writer) error {
	fmt.Fprintf(out, "GET http://%s/\n\n", b32)
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+b32+"/", nil)
	if err != nil {
		return err
	}
	client := remote.Client()
	defer client.CloseIdleConnections()
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	_, err = io.Copy(out, response.Body)
	return err
}
