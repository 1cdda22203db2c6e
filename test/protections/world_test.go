package protections

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/internal/unixsock"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/logtest"
	"github.com/onelease/onelease/test/testkit/netsim"
)

const target = "127.0.0.1:8080"

// A world has a simulated I2P network, and the files of the site under test.
type world struct {
	*testing.T
	network   *netsim.Network
	listeners sync.Map // *memconn.Listener by address or path
	log       logtest.Buffer

	keys, firstKeys                    *i2p.Keys
	keyFile, firstKeyFile, clientsFile string
}

func run(t *testing.T, test func(*world)) {
	switches.SkipUnlessLong(t) // simulates whole machines
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(2 * time.Minute) }) // let all timeouts expire
		w := &world{T: t, keys: testkit.Keys(t), firstKeys: testkit.Keys(t)}
		w.network = netsim.New(t, netsim.Config{Seed: 1, Routers: 300, Floodfills: 50, Reliable: true})
		w.keyFile = testkit.TempFile(t, "site.dat", string(w.keys.Bytes()), 0o600)
		w.firstKeyFile = testkit.TempFile(t, "first.dat", string(w.firstKeys.Bytes()), 0o600)
		w.clientsFile = testkit.TempFile(t, "clients", "alice "+blind.NewKey().Base64()+"\nbob "+blind.NewKey().Base64()+"\n", 0o600)

		application := &http.Server{Handler: http.NotFoundHandler()}
		go application.Serve(testkit.Must(w.Listen(target)))
		t.Cleanup(func() {
			application.Close()
			if t.Failed() {
				t.Logf("log:\n%s", &w.log)
			}
		})
		test(w)
	})
}

// Listen and Dial provide the TCP and Unix sockets of all processes.
func (w *world) Listen(address string) (net.Listener, error) {
	ln := memconn.Listen(address)
	w.listeners.Store(address, ln)
	return ln, nil
}

func (w *world) Dial(ctx context.Context, address string) (net.Conn, error) {
	if ln, ok := w.listeners.Load(address); ok {
		if conn, err := ln.(*memconn.Listener).Dial(ctx); err == nil {
			return conn, nil
		}
	}
	return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
}

// A place is a directory and a configuration file, with at most one "onelease up" process.
type place struct {
	*world
	dir  string
	host *netsim.Machine

	// machine is its name in a cluster, or empty. A cluster has another site as its first.
	machine string
	// name is the name of the site under test, or empty if the file lacks it.
	name string
	// top, site and service are further lines of TOML.
	top, site, service string

	process *upprocess.Process
	stop    func()
}

// newPlace returns a place whose file names no protection but the access list.
func (w *world) newPlace(name string) *place {
	p := &place{world: w, dir: w.TempDir(), host: w.network.NewMachineBehindEdge(false), name: name, stop: func() {}}
	p.service = fmt.Sprintf("allow = [%q]", i2p.Hash{1}.Base32())
	w.Cleanup(unixsock.Mount(p.dir, w))
	w.Cleanup(func() { p.stop() })
	return p
}

func (p *place) config() upprocess.Config {
	text := fmt.Sprintf("dir = %q\n%s\nown-router = [{name = 'a', edge = %q}]\n", p.dir, p.top, p.host.Config.Edge)
	if p.machine != "" {
		text += fmt.Sprintf("name = %q\ncluster = '%[1]s:7660'\n", p.machine)
	}
	if p.machine != "" || p.name == "" {
		text += fmt.Sprintf("keys = %q\nservice = [{builtin = 'echo'}]\n", p.firstKeyFile)
	}

	table := "service"
	if p.name != "" && p.name != upprocess.MainSite {
		table = "site.service"
		text += fmt.Sprintf("[[site]]\nname = %q\n", p.name)
	}
	if p.name != "" {
		text += fmt.Sprintf("keys = %q\n%s\n", p.keyFile, p.site)
		text += fmt.Sprintf("[[%s]]\nbuiltin = 'proxy'\n[%[1]s.settings]\ntarget = 'http://%s'\n%s\n", table, target, p.service)
	}

	config := upprocess.Default()
	testkit.Check(p, tomlconf.Decode([]byte(text), &config))
	config.Environment = upprocess.Environment{TCP: p.world, I2P: p.host.Config.Network}
	config.Logger = slog.New(slog.NewTextHandler(&p.log, nil)).With("in", filepath.Base(p.dir))
	return config
}

// start starts or restarts the process, and returns before it has tunnels.
func (p *place) start() error {
	p.stop()
	process, err := upprocess.Start(p.config())
	if err != nil {
		return err
	}

	ctx, cancel := context.WithCancel(context.Background())
	result := make(chan error, 1)
	go func() { result <- process.Run(ctx, context.Background()) }()
	p.process = process
	p.stop = sync.OnceFunc(func() {
		cancel()
		if err := <-result; err != nil {
			p.Errorf("Run: %v", err)
		}
	})
	return nil
}

func (p *place) reload() error { return p.process.Reload(p.Context(), p.config()) }

// apply calls start or reload, which must succeed, and waits for the effect.
func (p *place) apply(step func() error) *place {
	p.Helper()
	testkit.Check(p, step())
	return p.awaitReady()
}

func (p *place) awaitReady() *place {
	p.Helper()
	testkit.Within(p, 5*time.Minute, "the process is ready", func() bool {
		time.Sleep(2 * time.Second)
		return p.process.Watch().Ready()
	})
	return p
}

func (w *world) wantError(err error, text string) {
	w.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		w.Fatalf("error = %v, want one with %q", err, text)
	}
}

func (p *place) running() *upprocess.Site {
	sites := p.process.Sites()
	return sites[len(sites)-1]
}

func (p *place) node() *controlplane.Node {
	m, _ := p.process.Member()
	return m.Node()
}

func (p *place) leader() *controlplane.Conn {
	client := testkit.Must(p.node().Client().Commander(p.Context()))
	conn := testkit.Must(client.AwaitLeader(p.Context()))
	p.Cleanup(func() { conn.Close() })
	return conn
}

// clients is "onelease client".
func (p *place) clients(change privacy.Change) *nodepb.PrivacyReply {
	if p.machine != "" {
		return testkit.Must(p.leader().Nodes().ChangePrivacy(p.Context(), change.Request(p.name)))
	}
	return testkit.Must(upprocess.ChangeClients(p.Context(), p.process.Control(), change.Request(p.name)))
}

// block is "onelease block".
func (p *place) block(visitor i2p.Hash) {
	if p.machine != "" {
		testkit.Check(p, p.running().Member().BlockInCluster(p.Context(), visitor, 0))
		return
	}
	testkit.Must(backendprocess.AskVisitors(p.Context(), p.process.Control(), backendprocess.VisitorRequest{Site: p.name, Visitor: visitor}))
}

// backup is "onelease backup".
func (p *place) backup() []byte {
	if p.machine == "" {
		return testkit.Must(upprocess.Backup(p.Context(), p.process.Control()))
	}
	var file bytes.Buffer
	testkit.Must(p.leader().BackupTo(p.Context(), &file))
	return file.Bytes()
}

// restored stops p, and returns a new place with its backup.
func (p *place) restored() *place {
	next := p.newPlace(p.name)
	r := clustermember.Restoration{Dir: next.dir, Keys: p.keys, Backup: testkit.Must(raftstate.ReadBackup(bytes.NewReader(p.backup())))}
	if p.machine != "" {
		next.machine = p.machine
		r.Keys = p.firstKeys
	}
	p.stop()
	testkit.Check(p, r.Run())
	return next
}

// invited returns a new place that joins p's cluster.
func (p *place) invited(name string) *place {
	m, _ := p.process.Member()
	next := p.newPlace(p.name)
	next.machine = name
	next.top = fmt.Sprintf("join = %q", testkit.TempFile(p, "token", testkit.Must(m.Invite(p.Context(), 1)), 0o600))
	return next
}

// successor returns a new place that replaces p.
func (p *place) successor(name string) *place {
	next := p.newPlace(name)
	next.top = fmt.Sprintf("replaces = %q", p.dir)
	return next
}

// byKeyFile stops p, and returns a new place that names the key file in p's directory.
func (p *place) byKeyFile() *place {
	p.stop()
	inDir := filepath.Join(upprocess.SiteDir(p.dir, p.name), "destination.dat")
	testkit.Check(p, os.Rename(p.keyFile, inDir))
	p.keyFile = inDir
	return p.newPlace(p.name)
}
