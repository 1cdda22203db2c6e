// Sam-server is an ordinary SAM program: a web server that is written with eyedeekay/sam3, and imports
// nothing of Onelease. With the service sam on each machine of a cluster, it survives the loss of one.
// Try it on a private network, with the address that the second command prints:
//
//	onelease simnet --network network.toml --http-proxy 127.0.0.1:4444
//	onelease key generate site.dat
//	onelease key export site.dat --output site.b64
//	onelease up --dir state --keys site.dat --router own --network network.toml --builtin sam
//	go run ./examples/sam-server -keys site.b64
//	curl -x http://127.0.0.1:4444 http://zrtm...htq.b32.i2p/
//	hello
//
// Stop any other SAM bridge on port 7656 first, such as i2pd's: it would put the site on the public network.
//
// It exits when it loses the bridge, so run it under a service manager that restarts it. See docs/sam.md.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/eyedeekay/sam3"
	"github.com/eyedeekay/sam3/i2pkeys"
)

// bridge is not a flag, because sam3 opens its streams there whatever address it is given.
const bridge = "127.0.0.1:7656"

func main() {
	keyFile := flag.String("keys", "site.b64", "`file` with the site's private keys in base64")
	page := flag.String("page", "hello", "`text` to serve")
	flag.Parse()
	log.SetOutput(io.Discard) // sam3 logs the address of every visitor

	if err := serve(*keyFile, *page); err != nil {
		fmt.Fprintln(os.Stderr, "sam-server:", err)
		os.Exit(1)
	}
}

// serve serves the page until the session fails, or a signal arrives.
func serve(keyFile, page string) error {
	private, err := os.ReadFile(keyFile)
	if err != nil {
		return err
	}
	keys := i2pkeys.NewKeys("", strings.TrimSpace(string(private))) // a server needs no address

	sam, err := sam3.NewSAM(bridge)
	if err != nil {
		return fmt.Errorf("connect to the bridge: %w", err)
	}
	defer sam.Close()
	session, err := sam.NewStreamSession("sam-server", keys, nil)
	if err != nil {
		return fmt.Errorf("create a session: %w", err)
	}
	ln, err := session.Listen()
	if err != nil {
		return fmt.Errorf("listen: %w", err)
	}

	server := http.Server{
		// A drain cannot close a SAM program's idle connections, so they must not last long.
		ReadHeaderTimeout: time.Minute,
		IdleTimeout:       15 * time.Second,
		Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header()["Date"] = nil // the clock would identify the machine
			io.WriteString(w, page)
		}),
	}
	fmt.Println("serving through the bridge at", bridge)
	return serveUntilSignal(&server, ln)
}

// serveUntilSignal lets open requests finish for up to 30 s. It does not use Server.Shutdown, since sam3's listener
// closes the whole session. The bridge delivers what has been written even after the program's exit.
func serveUntilSignal(server *http.Server, ln net.Listener) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second Ctrl-C exits immediately

	var open atomic.Int64
	server.ConnState = func(_ net.Conn, state http.ConnState) {
		switch state {
		case http.StateNew:
			open.Add(1)
		case http.StateClosed, http.StateHijacked:
			open.Add(-1)
		}
	}

	failed := make(chan error, 1)
	go func() { failed <- server.Serve(ln) }()
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
	}

	server.SetKeepAlivesEnabled(false) // also closes the idle connections
	deadline := time.Now().Add(30 * time.Second)
	for open.Load() > 0 && time.Now().Before(deadline) {
		time.Sleep(50 * time.Millisecond)
	}
	return nil
}
