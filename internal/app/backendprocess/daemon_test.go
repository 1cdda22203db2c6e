package backendprocess

import (
	"context"
	"net"
	"path/filepath"
	"testing"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/testkit"
	ct "github.com/onelease/onelease/internal/testkit/clustertest"
)

func TestHostsResolveNames(t *testing.T) {
	dir, friend := t.TempDir(), ct.Must(i2p.GenerateKeys()).Destination
	keys, hosts := filepath.Join(dir, "site.dat"), filepath.Join(dir, "hosts.txt")
	ct.Check(i2p.WriteKeyFile(keys, ct.Must(i2p.GenerateKeys()), i2p.KeyBinary))
	testkit.WriteFile(t, hosts, "friend.i2p="+friend.Base64()+"\n", 0o644)
	frontend := ct.Must(net.Listen("tcp", "127.0.0.1:0")) // never answers
	defer frontend.Close()
	d := ct.Must(New(Config{
		Keys: keys, Hosts: []string{hosts}, Logger: ct.Quiet,
		Frontends: []Frontend{{Name: "a", Address: frontend.Addr().String()}}, Services: []Service{{Builtin: "echo"}},
	}))
	ctx, stop := context.WithCancel(t.Context())
	stopped := make(chan error)
	go func() { stopped <- d.Run(ctx, context.Background()) }()
	ct.Await(t, "the daemon to start its site", func() bool { return d.site.Load() != nil })
	if got, err := d.site.Load().Host().Lookup(ctx, "friend.i2p"); got != friend || err != nil {
		t.Errorf("Lookup = %s, %v; want %s", got.Base32(), err, friend.Base32())
	}
	stop()
	<-stopped
}
