package onelease_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net/http"
	"os"
	"os/signal"
	"syscall"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/test/embedded"
)

// This site runs on simulated routers. A real site also sets Dir, and names its i2pd: see Run.
func Example() {
	network := embedded.Start(embedded.Config{})
	defer network.Close()

	hello := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintln(w, "Hello, I2P")
	})
	node, err := onelease.Start(onelease.Config{
		Routers: network.Routers(),
		Service: backend.HTTP(0, hello),
		Logger:  slog.New(slog.DiscardHandler),
	})
	if err != nil {
		log.Fatal(err)
	}
	defer node.Close()

	visitor := network.Remote().Client()
	defer visitor.CloseIdleConnections()
	response, err := visitor.Get("http://" + node.Address())
	if err != nil {
		log.Fatal(err)
	}
	defer response.Body.Close()
	page, err := io.ReadAll(response.Body)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Print(string(page))
	// Output: Hello, I2P
}

// A program can serve any protocol on a listener.
func ExampleNode_Listen() {
	network := embedded.Start(embedded.Config{})
	defer network.Close()
	node, err := onelease.Start(onelease.Config{Routers: network.Routers(), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		log.Fatal(err)
	}
	defer node.Close()

	ln, err := node.Listen(79)
	if err != nil {
		log.Fatal(err)
	}
	go func() {
		for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
			fmt.Fprintln(conn, "No plan.")
			conn.Close()
		}
	}()

	conn, err := network.Remote().DialContext(context.Background(), "i2p", node.Address()+":79")
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()
	io.Copy(os.Stdout, conn)
	// Output: No plan.
}

// This is the main function of a real site. It needs an i2pd that is set up as in docs/edges.md.
func ExampleRun() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second Ctrl-C exits immediately
	hello := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintln(w, "Hello, I2P")
	})
	err := onelease.Run(ctx, onelease.Config{
		Dir:     "site",
		Routers: []onelease.Router{{Name: "a", Edge: "/var/lib/i2pd"}},
		Service: backend.HTTP(0, hello),
	})
	if errors.Is(err, onelease.ErrPatience) {
		log.Print(err) // some requests took too long, which is no reason to skip a cleanup
	} else if err != nil {
		log.Fatal(err)
	}
}
