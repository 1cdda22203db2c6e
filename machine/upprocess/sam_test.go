package upprocess

import (
	"bufio"
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/admintest"
	"github.com/onelease/onelease/test/testkit/clustertest"
)

func samService(settings tomlconf.Table) []serviceset.Service {
	return []serviceset.Service{{Builtin: "sam", Settings: settings}}
}

func TestWrongSAMSettings(t *testing.T) {
	for want, services := range map[string][]serviceset.Service{
		"want host:port":  samService(tomlconf.Table{"listen": "7656"}),
		"invalid port":    samService(tomlconf.Table{"listen": "127.0.0.1:99999"}),
		"sam.tls-cert":    samService(tomlconf.Table{"listen": "0.0.0.0:7656"}),
		"need a password": samService(tomlconf.Table{"listen": "0.0.0.0:7656", "allow-plain": true}),
		"on the loopback": samService(tomlconf.Table{"udp": "0.0.0.0:7655"}),
		"sam.users":       samService(tomlconf.Table{"auth": true}),
		"max-streams -1":  samService(tomlconf.Table{"max-streams": -1}),
		"missing.pem":     samService(tomlconf.Table{"tls-cert": "missing.pem", "tls-key": "missing.pem"}),
		"one SAM port":    {{Builtin: "sam"}, {Builtin: "sam", Name: "second"}},
	} {
		if err := serviceset.CheckSettings(services); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("CheckSettings(%v) = %v, want an error with %q", services, err, want)
		}
	}
}

// askSAM sends a command on a new connection, which stays open, and checks the reply.
func askSAM(t *testing.T, addr, command, want string) *bufio.Reader {
	t.Helper()
	conn := testkit.Must(net.Dial("tcp", addr))
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(5 * time.Minute))
	fmt.Fprintf(conn, "HELLO VERSION MAX=3.1\n%s\n", command)
	replies := bufio.NewReader(conn)
	testkit.Must(replies.ReadString('\n'))
	if reply, err := replies.ReadString('\n'); !strings.Contains(reply, want) {
		t.Fatalf("reply to %.50q = %.200q, %v; want %.60q", command, reply, err, want)
	}
	return replies
}

// TestSAMService follows the service sam on Onelease routers from an occupied port to a replaced router.
func TestSAMService(t *testing.T) {
	switches.SkipUnlessLong(t) // runs a network
	t.Parallel()
	_, network := clustertest.NewLoopbackNetwork(t)
	addr := testkit.ReserveAddr(t)
	occupant := testkit.Must(net.Listen("tcp", addr))
	keys, neighbor := testkit.Keys(t), testkit.Keys(t)
	c := Default()
	c.Dir = testkit.SocketDir(t)
	c.Keys = testkit.TempFile(t, "keys", keys.Base64(), 0o600)
	c.Hosts = []string{testkit.TempFile(t, "hosts.txt", "site.i2p="+keys.Destination.Base64()+"\n", 0o644)}
	c.OwnRouters = []OwnRouter{{Name: "a", Network: network}}
	c.Services = samService(tomlconf.Table{"listen": addr, "max-sessions": 1})
	c.Sites = []SiteConfig{{Name: "neighbor", Keys: testkit.TempFile(t, "keys", neighbor.Base64(), 0o600), Services: []serviceset.Service{{Builtin: "echo"}}}}
	c.DrainLimit = backend.Duration(time.Second)
	c.Logger = slog.New(slog.DiscardHandler)

	p := testkit.Must(Start(c))
	stopped := make(chan error, 1)
	go func() { stopped <- p.Run(t.Context(), context.Background()) }()
	t.Cleanup(func() { <-stopped })
	awaitStatus := func(ready bool, text string) {
		t.Helper()
		testkit.Until(t, "the status has "+text, func() bool {
			time.Sleep(100 * time.Millisecond)
			status := p.Watch()
			return status.Ready() == ready && strings.Contains(fmt.Sprint(status.Checks), text)
		})
	}
	awaitStatus(false, "disable or move its port ([sam] in i2pd.conf), or give both sam.listen and your programs")
	occupant.Close()
	awaitStatus(false, "no SAM session")

	const create = "SESSION CREATE STYLE=STREAM "
	askSAM(t, addr, create+"ID=site inbound.length=0 DESTINATION="+keys.Base64(), "RESULT=OK")
	awaitStatus(false, "not listening")
	accepted := askSAM(t, addr, "STREAM ACCEPT ID=site", "RESULT=OK")
	askSAM(t, addr, "STREAM ACCEPT ID=site", "RESULT=OK")
	awaitStatus(true, "instead of inbound.length")

	askSAM(t, addr, create+"ID=x DESTINATION="+neighbor.Base64(), "another site")
	other := askSAM(t, addr, create+"ID=other DESTINATION=TRANSIENT", "RESULT=OK")
	askSAM(t, addr, create+"ID=x DESTINATION=TRANSIENT", "too many sessions")
	awaitStatus(true, "do not fail over")
	askSAM(t, addr, "NAMING LOOKUP NAME=site.i2p", keys.Destination.Base64())
	askSAM(t, addr, "STREAM CONNECT ID=other DESTINATION=site.i2p", "RESULT=OK")
	testkit.Must(accepted.ReadString('\n'))
	const metric = `onelease_sam_streams_accepted_total 1`
	if lines := admintest.Lines(t, p.Watch()); !slices.Contains(lines, metric) {
		t.Errorf("metrics = %q, want %s", lines, metric)
	}

	changed := c
	changed.Services = samService(tomlconf.Table{"listen": addr})
	if err := p.Reload(t.Context(), changed); err == nil || !strings.Contains(err.Error(), "restart") {
		t.Errorf("reload with another limit = %v, want a refusal", err)
	}
	c.OwnRouters = []OwnRouter{{Name: "b", Network: network}}
	testkit.Check(t, p.Reload(t.Context(), c))
	if reason, err := other.ReadString('\n'); !strings.Contains(reason, "create the session again") {
		t.Errorf("other session after its router was removed: read %q, %v; want its end", reason, err)
	}
	askSAM(t, addr, create+"ID=other DESTINATION=TRANSIENT", "RESULT=OK")
	askSAM(t, addr, "STREAM ACCEPT ID=site", "RESULT=OK")
}
