// Package linktest starts routers that programs under test connect to through the link protocol.
package linktest

import (
	"context"
	"log/slog"
	"path/filepath"
	"testing"

	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/link"
	"github.com/onelease/onelease/i2p/router/privatenet"
	"github.com/onelease/onelease/test/testkit"
)

// Serve adds a router to the network and serves it until the test ends. It returns the path of the
// router's access file and the file's contents.
func Serve(ctx context.Context, t testing.TB, network *privatenet.Network, name string) (file string, access *link.Access) {
	t.Helper()
	r, err := network.Join(ctx, name, router.Config{Share: -1})
	if err != nil {
		t.Fatal(err)
	}
	dir := testkit.SocketDir(t)
	file = filepath.Join(dir, "router.access")
	if access, err = link.KeepAccess(file, link.Unix+filepath.Join(dir, "s")); err != nil {
		t.Fatal(err)
	}
	ln, err := access.Listen()
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error, 1)
	serving, stop := context.WithCancel(context.Background())
	go func() { served <- link.Serve(serving, ln, r, slog.New(slog.DiscardHandler)) }()
	t.Cleanup(func() {
		stop()
		if err := <-served; err != nil {
			t.Error(err)
		}
	})
	return file, access
}
