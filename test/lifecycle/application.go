// Package lifecycle checks that all ways to run an application have one contract: a plugin, a command, onelease.Run,
// machine.Run, a SAM program and a proxied server. This file is the application, which the plugin in
// testdata links too.
//
//	ONELEASE_TEST=long go test ./test/lifecycle -run 'TestLifecycle/shared/SAM' -v
package lifecycle

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p"
)

const (
	feedPath   = "/feed"
	feedPort   = 80
	linesPort  = 81
	askPort    = 7000 // from which the application sends a datagram
	answerPort = 19   // on which the visitor answers it
	askTimeout = 2 * time.Second
)

// Application returns a Service with a feed that ends when backend.Draining says so, with serveLines, and with
// transfers. Like many services, it waits for no stream of serveLines, and returns its context's error.
func Application(name string) backend.Service {
	pages := http.NewServeMux()
	pages.HandleFunc(feedPath, func(w http.ResponseWriter, r *http.Request) {
		draining := backend.Draining(r.Context())
		fmt.Fprintln(w, name)
		http.NewResponseController(w).Flush()
		select {
		case <-draining:
			io.WriteString(w, "goodbye")
		case <-r.Context().Done():
		}
	})
	return backend.ServiceFunc(func(ctx context.Context, node backend.Node) error {
		lines := backend.Listener(linesPort, func(_ context.Context, ln net.Listener) error {
			return serveLines(ln, name, func(peer string) error { return askFromNode(node, peer) })
		})
		if err := backend.Services(backend.HTTP(feedPort, pages), lines, transferService()).Serve(ctx, node); err != nil {
			return err
		}
		return ctx.Err()
	})
}

// ServePart serves the part of the application with an I2P port's number, as a server that knows nothing of I2P.
func ServePart(ln net.Listener, port, name string) error {
	switch port {
	case fmt.Sprint(linesPort):
		return serveLines(ln, name, nil)
	case fmt.Sprint(transferPort):
		return serveTransfers(ln)
	}
	return http.Serve(ln, http.HandlerFunc(handleTransfer))
}

// serveLines answers each line with name. For "ask DESTINATION" it first calls ask, which exchanges a
// datagram with that peer, and answers with any error instead.
func serveLines(ln net.Listener, name string, ask func(peer string) error) error {
	for {
		conn, err := ln.Accept()
		if err != nil {
			return err
		}
		go func() {
			defer conn.Close()
			for lines := bufio.NewScanner(conn); lines.Scan(); {
				answer := name
				if peer, ok := strings.CutPrefix(lines.Text(), "ask "); ok {
					if err := ask(peer); err != nil {
						answer = err.Error()
					}
				}
				fmt.Fprintln(conn, answer)
			}
		}()
	}
}

func askFromNode(node backend.Node, peer string) error {
	dest, err := i2p.ParseDestinationBase64(peer)
	if err != nil {
		return err
	}
	conn, err := node.ListenPacket(backend.Datagram2, askPort)
	if err != nil {
		return err
	}
	defer conn.Close()
	return exchange(conn, "question", i2p.NewAddr(dest, answerPort))
}

// exchange sends a datagram, and waits for one.
func exchange(conn net.PacketConn, question string, to net.Addr) error {
	conn.SetDeadline(time.Now().Add(askTimeout))
	if _, err := conn.WriteTo([]byte(question), to); err != nil {
		return err
	}
	_, _, err := conn.ReadFrom(make([]byte, 2048))
	return err
}
