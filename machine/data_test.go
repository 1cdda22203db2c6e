package machine_test

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

// withFile returns a service that writes a file, and serves its name.
func withFile(name string) backend.Service {
	return backend.ServiceFunc(func(ctx context.Context, node backend.Node) error {
		dir, err := backend.StateDirectory(ctx)
		if err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(dir, "replica"), []byte(name), 0o600); err != nil {
			return err
		}
		return ct.Page(name).Serve(ctx, node)
	})
}

// TestUnmanagedData gives the option to one machine after another, beginning with the one that has the data.
func TestUnmanagedData(t *testing.T) {
	w := newWorld(t)
	east, west, north := w.newProgram("east"), w.newProgram("west"), w.newProgram("north")
	all := []*program{east, west, north}
	for _, p := range all {
		p.site.Service = withFile(p.options.Name)
	}
	isAlone := func() bool {
		duty := east.Host().Duty()
		return duty.Chosen && duty.OneAtATime
	}
	east.start()
	east.awaitReady()
	ct.Await(t, "east to serve alone", isAlone)
	for _, p := range all[1:] {
		p.options.Token = east.invite(1)
		p.start()
		p.awaitReady()
	}
	dest := testkit.Must(i2p.ReadKeyFile(filepath.Join(east.site.Dir, onelease.KeysFile))).Destination
	unmanage := func(p *program) {
		p.Close()
		p.options.UnmanagedData = true
		p.start()
		p.awaitReady()
	}

	unmanage(east)
	unmanage(west)
	w.awaitPages(dest, "east")
	if !isAlone() || west.Host().Duty().Chosen {
		t.Fatalf("duties of east and west = %+v, %+v; want east to serve alone while north lacks the option", east.Host().Duty(), west.Host().Duty())
	}

	unmanage(north)
	w.awaitPages(dest, "east", "west", "north")

	east.Close()
	w.awaitPages(dest, "west", "north")
	testkit.Check(t, os.RemoveAll(testkit.Must(filepath.Glob(east.site.Dir + "/services/*/data"))[0])) // a cache may vanish
	east.start()
	w.awaitPages(dest, "east")
}
