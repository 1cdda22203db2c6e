package onelease_test

import (
	"context"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/test/embedded"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

func TestLinkedServiceHasAStateDirectory(t *testing.T) {
	network := embedded.Start(embedded.Config{Members: 1})
	defer network.Close()
	dir, got := t.TempDir(), make(chan string, 1)
	service := backend.ServiceFunc(func(ctx context.Context, _ backend.Node) error {
		state, err := backend.StateDirectory(ctx)
		got <- state
		<-ctx.Done()
		return err
	})
	node := testkit.Must(onelease.Start(onelease.Config{Dir: dir, Routers: network.Routers(), Service: service, Logger: slog.New(slog.DiscardHandler)}))
	defer node.Close()

	if state, want := <-got, filepath.Join(dir, "services/program/data"); state != want {
		t.Errorf("StateDirectory = %q, want %q", state, want)
	}
}

func TestLinkedServiceGetsNoVanishedDirectory(t *testing.T) {
	switches.SkipUnlessSlow(t)
	network := embedded.Start(embedded.Config{Members: 1})
	defer network.Close()
	dir := t.TempDir()
	file := filepath.Join(dir, "services/program/data/db")
	run := func(atStop func() error) error {
		asked := make(chan error, 1)
		service := backend.ServiceFunc(func(ctx context.Context, _ backend.Node) error {
			_, err := backend.StateDirectory(ctx)
			asked <- err
			<-ctx.Done()
			return atStop()
		})
		node := testkit.Must(onelease.Start(onelease.Config{Dir: dir, Routers: network.Routers(), Service: service, Logger: slog.New(slog.DiscardHandler)}))
		defer node.Close()
		return <-asked
	}
	save := func() error { return os.WriteFile(file, nil, 0o600) }
	remove := func() error { return os.RemoveAll(file) }

	for _, atStop := range []func() error{save, remove, save} { // its own deletion prevents no start
		testkit.Check(t, run(atStop))
	}

	testkit.Check(t, remove())
	record := filepath.Join(dir, "services/program/has-data")
	if err := run(remove); err == nil || !strings.HasSuffix(err.Error(), "remove "+record) {
		t.Fatalf("StateDirectory without the data = %v, want the advice to remove %s", err, record)
	}
	testkit.Check(t, os.Remove(record))
	testkit.Check(t, run(remove))
}

func TestServiceKnowsItsPrivateAddress(t *testing.T) {
	got := make(chan string, 1)
	service := backend.ServiceFunc(func(ctx context.Context, node backend.Node) error {
		got <- backend.AddressOf(node)
		<-ctx.Done()
		return nil
	})
	unreachable := &onelease.OwnRouter{Dial: func(context.Context) (net.Conn, error) { return nil, net.ErrClosed }}
	node := testkit.Must(onelease.Start(onelease.Config{
		Dir: t.TempDir(), Routers: []onelease.Router{{Name: "a", Own: unreachable}}, Private: "address", Service: service, Logger: slog.New(slog.DiscardHandler),
	}))
	defer node.Close()

	if address := <-got; address != node.Address() || address == node.Destination().Base32() {
		t.Errorf("AddressOf = %q, want the b33 address %q", address, node.Address())
	}
}

func TestTagKeyOutlastsARestart(t *testing.T) {
	network := embedded.Start(embedded.Config{Members: 1})
	defer network.Close()
	keyOf := func(dir string) string {
		node := testkit.Must(onelease.Start(onelease.Config{Dir: dir, Routers: network.Routers(), Logger: slog.New(slog.DiscardHandler)}))
		defer node.Close()
		return string(backend.TagKeyOf(node))
	}

	dir := t.TempDir()
	if first, again, other := keyOf(dir), keyOf(dir), keyOf(t.TempDir()); first != again || first == other {
		t.Errorf("keys of a site, of its restart and of another site = %x, %x and %x, want only the first two to be equal", first, again, other)
	}
}
