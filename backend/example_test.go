package backend_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/test/embedded"
)

// This site runs on simulated routers, and identifies its visitor.
func ExampleHTTP() {
	service := backend.HTTP(0, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		visitor := backend.RemoteOf(r.Context()).Hash.Base32()
		fmt.Fprintf(w, "Your address has %d characters.\n", len(visitor))
	}))

	network := embedded.Start(embedded.Config{})
	defer network.Close()
	node, err := onelease.Start(onelease.Config{Routers: network.Routers(), Service: service, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		log.Fatal(err)
	}
	defer node.Close()

	browser := network.Remote().Client()
	defer browser.CloseIdleConnections()
	response, err := browser.Get("http://" + node.Address())
	if err != nil {
		log.Fatal(err)
	}
	defer response.Body.Close()
	io.Copy(os.Stdout, response.Body)
	// Output: Your address has 60 characters.
}

// This service returns a line in upper case. It runs on simulated routers.
func ExampleListener() {
	service := backend.Listener(7, func(_ context.Context, ln net.Listener) error {
		for {
			conn, err := ln.Accept()
			if err != nil {
				return err // ignored during a shutdown
			}
			go func() {
				defer conn.Close()
				line, _ := bufio.NewReader(io.LimitReader(conn, 1000)).ReadString('\n')
				io.WriteString(conn, strings.ToUpper(line))
			}()
		}
	})

	network := embedded.Start(embedded.Config{})
	defer network.Close()
	node, err := onelease.Start(onelease.Config{Routers: network.Routers(), Service: service, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		log.Fatal(err)
	}
	defer node.Close()

	conn, err := network.Remote().DialContext(context.Background(), "i2p", node.Address()+":7")
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprintln(conn, "hello")
	io.Copy(os.Stdout, conn)
	// Output: HELLO
}
