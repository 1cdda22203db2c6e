package node_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/privatenet"
	"github.com/onelease/onelease/test/embedded"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// startProgram starts a Node without a Service. stop closes it and checks that nothing had
// failed before.
func startProgram(t *testing.T, config onelease.Config) (node *onelease.Node, stop func()) {
	t.Helper()
	node, err := onelease.Start(config)
	if err != nil {
		t.Fatal(err)
	}
	return node, func() {
		if err := assembly.IgnoreCuts(node.Close()); err != nil {
			t.Error(err)
		}
	}
}

// visit serves a page from one program, loads it from another, and returns the site's address. It
// checks that nothing is logged, even during shutdown.
func visit(t *testing.T, site, visitor onelease.Config) i2p.Destination {
	t.Helper()
	var logged bytes.Buffer
	defer func(old *slog.Logger, out io.Writer, flags int) {
		slog.SetDefault(old)
		log.SetOutput(out)
		log.SetFlags(flags)
		if logged.Len() > 0 {
			t.Errorf("log = %s, want it empty", logged.Bytes())
		}
	}(slog.Default(), log.Writer(), log.Flags())
	slog.SetDefault(slog.New(slog.NewTextHandler(&logged, nil)))
	ctx, cancel := context.WithTimeout(t.Context(), testkit.WaitLimit())
	defer cancel()

	host, stop := startProgram(t, site)
	defer stop()
	ln, err := host.Listen(80)
	if err != nil {
		t.Fatal(err)
	}
	page := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "hello") })
	served := make(chan error, 1)
	go func() { served <- http.Serve(ln, page) }()
	defer func() {
		ln.Close()
		if err := <-served; !errors.Is(err, net.ErrClosed) {
			t.Errorf("http.Serve = %v, want ErrClosed", err)
		}
	}()
	if err := host.Ready(ctx); err != nil {
		t.Fatal(err)
	}

	guest, stop := startProgram(t, visitor)
	defer stop()
	client := http.Client{Transport: &http.Transport{DialContext: guest.DialContext, DisableKeepAlives: true}}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+host.Destination().Base32(), nil)
	if err != nil {
		t.Fatal(err)
	}
	response, err := client.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if got, err := io.ReadAll(response.Body); err != nil || string(got) != "hello" {
		t.Errorf("page = %q, %v; want hello", got, err)
	}
	return host.Destination()
}

// TestOwnRouters checks that a visitor can load a site when each embeds its own router, and that
// the site keeps its address across a restart.
func TestOwnRouters(t *testing.T) {
	switches.SkipUnlessSlow(t)
	network, err := privatenet.Start(t.Context(), privatenet.Config{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer network.Close()
	dir := t.TempDir()
	program := func(name string) onelease.Config {
		config := network.Config(name, router.Config{})
		config.Log = nil // use the Node's logger
		return onelease.Config{
			Dir:     filepath.Join(dir, name),
			Routers: []onelease.Router{{Name: "own", Own: &onelease.OwnRouter{Length: 2, Config: config}}},
		}
	}
	site := program("site")
	address := visit(t, site, program("visitor"))
	if again := visit(t, site, program("visitor-2")); again != address {
		t.Errorf("address after restart = %s, want %s", again.Base32(), address.Base32())
	}
}

// TestProgramOnStockRouters runs the two programs of TestOwnRouters on stock routers.
func TestProgramOnStockRouters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := embedded.Start(embedded.Config{})
		defer network.Close()
		config := onelease.Config{Routers: network.Routers()}
		visit(t, config, config)
	})
}

// TestReadyEnds checks that Ready returns when its context expires or the Node is closed.
func TestReadyEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node, stop := startProgram(t, onelease.Config{Routers: []onelease.Router{
			{Name: "away", Dial: dialRefused, Member: true, Publisher: true, Simulated: true},
		}, Logger: slog.New(slog.DiscardHandler)})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := node.Ready(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Ready without a router = %v, want DeadlineExceeded", err)
		}
		time.AfterFunc(time.Second, stop)
		if err := node.Ready(t.Context()); !errors.Is(err, net.ErrClosed) {
			t.Errorf("Ready after Close = %v, want ErrClosed", err)
		}
		synctest.Wait()
	})
}
