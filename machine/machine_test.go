package machine_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/admission"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/machine"
	"github.com/onelease/onelease/test/embedded"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
	"github.com/onelease/onelease/test/testkit/edgetest"
	"github.com/onelease/onelease/test/testkit/logtest"
)

// A program is a linked program, which can be started again.
type program struct {
	*machine.Machine
	t       *testing.T
	site    onelease.Config
	options machine.Options
}

// newProgram returns a program that serves its name.
func newProgram(t *testing.T, name string, routers ...onelease.Router) *program {
	log := new(logtest.Buffer)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("log of %s:\n%s", name, log)
		}
	})
	return &program{
		t: t, options: machine.Options{Address: testkit.ReserveAddr(t), Name: name},
		site: onelease.Config{Dir: testkit.SocketDir(t), Routers: routers, Service: ct.Page(name), Patience: 20 * time.Second, Logger: slog.New(slog.NewTextHandler(log, nil))},
	}
}

func (p *program) start() {
	p.t.Helper()
	m, err := machine.Start(p.site, p.options)
	testkit.Check(p.t, err)
	p.t.Cleanup(func() { m.Close() })
	p.Machine = m
}

func (p *program) awaitReady() {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.t.Context(), testkit.HangLimit)
	defer cancel()
	testkit.Check(p.t, p.Ready(ctx))
}

// command repeats a request to the leader, which a busy computer may depose at any time.
func command(t *testing.T, what string, send func() error) {
	t.Helper()
	ct.Await(t, what, func() bool {
		err := send()
		if err != nil {
			t.Log(err)
		}
		return err == nil
	})
}

func (p *program) invite(machines int) (token string) {
	p.t.Helper()
	command(p.t, "a token", func() (err error) {
		token, err = p.Invite(p.t.Context(), machines)
		return err
	})
	return token
}

// A world is a private network with modelled edges.
type world struct {
	t        *testing.T
	network  *ct.Network
	visitors *onelease.Hosting
}

func newWorld(t *testing.T) *world {
	switches.SkipUnlessLong(t) // runs a network
	t.Parallel()
	network, _ := ct.NewLoopbackNetwork(t)
	return &world{t, network, network.NewHosting()}
}

func (w *world) newProgram(name string) *program {
	edge := edgetest.Start(w.t, w.network.Network, "edge-"+name)
	return newProgram(w.t, name, onelease.Router{Name: "a", Edge: edge.Dir})
}

// awaitPages waits until new visitors have received each of the pages.
func (w *world) awaitPages(dest i2p.Destination, pages ...string) {
	w.t.Helper()
	ct.Await(w.t, fmt.Sprintf("new visitors to get the pages %q", pages), func() bool {
		visitor := testkit.Must(w.visitors.Open(w.t.Context(), onelease.Opening{}))
		defer visitor.Close()
		got, _ := ct.Get(visitor.Host(), dest, 15*time.Second)
		pages = slices.DeleteFunc(pages, func(page string) bool { return page == got })
		return len(pages) == 0
	})
}

func awaitPage(t *testing.T, visitor backend.Node, dest i2p.Destination, want string) {
	t.Helper()
	ct.Await(t, "the visitor to get the page of "+want, func() bool {
		got, _ := ct.Get(visitor, dest, 15*time.Second)
		return got == want
	})
}

// TestThreeMachines grows a Node's site into three machines. It blocks a visitor on all of them, and
// then stops the first.
func TestThreeMachines(t *testing.T) {
	w := newWorld(t)
	east, west, north := w.newProgram("east"), w.newProgram("west"), w.newProgram("north")
	node := testkit.Must(onelease.Start(east.site))
	dest := node.Destination()
	testkit.Check(t, node.Close())

	east.start()
	token := east.invite(2)
	west.options.Token, north.options.Token = token, token
	west.start()
	north.site.Service = nil
	north.start()
	ln := testkit.Must(north.Listen(80))
	served := make(chan error, 1)
	go func() {
		served <- http.Serve(ln, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "north") }))
	}()
	for _, p := range []*program{east, west, north} {
		if p.Destination() != dest {
			t.Fatalf("address on %s = %s, want the Node's, %s", p.options.Name, p.Destination().Base32(), dest.Base32())
		}
		p.awaitReady()
	}
	w.awaitPages(dest, "east", "west", "north")

	fourth := newProgram(t, "south", east.site.Routers...)
	fourth.options.Token = token
	if _, err := machine.Start(fourth.site, fourth.options); !errors.Is(err, onelease.ErrConfig) {
		t.Errorf("Start with a used token = %v, want ErrConfig", err)
	}

	visitor := testkit.Must(w.visitors.Open(t.Context(), onelease.Opening{})).Host()
	east.Host().ReportHealth(errors.New("no database"))
	north.Host().ReportPortHealth(80, errors.New("no database"))
	awaitPage(t, visitor, dest, "west")
	expired, cancel := context.WithCancel(t.Context())
	cancel()
	if err := east.Ready(expired); err == nil || !strings.Contains(err.Error(), "no database") {
		t.Errorf("Ready of an unhealthy machine = %v, want the program's report", err)
	}
	command(t, "a block", func() error { return east.Block(t.Context(), visitor.Destination().Hash(), time.Hour) })
	ct.Await(t, "west to refuse the visitor that east has blocked", func() bool {
		before := west.Host().Stats().Streams.Refused
		_, err := ct.Get(visitor, dest, 3*time.Second)
		return err != nil && west.Host().Stats().Streams.Refused > before
	})
	command(t, "the end of the block", func() error {
		err := north.Unblock(t.Context(), visitor.Destination().Hash())
		if err != nil && strings.Contains(err.Error(), admission.ErrNotBlocked.Error()) {
			return nil // an earlier attempt has succeeded
		}
		return err
	})
	awaitPage(t, visitor, dest, "west")
	north.Host().ReportPortHealth(80, nil)

	east.Close()
	if err := east.Ready(t.Context()); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Ready after Close = %v, want net.ErrClosed", err)
	}
	w.awaitPages(dest, "west", "north")
	east.start()
	w.awaitPages(dest, "east")
	north.Close()
	if err := <-served; !errors.Is(err, net.ErrClosed) {
		t.Errorf("Serve after Close = %v, want net.ErrClosed", err)
	}
}

// TestServeWithoutMajority checks that the owner signs a LeaseSet once the other two machines have stopped.
func TestServeWithoutMajority(t *testing.T) {
	w := newWorld(t)
	east, west, north := w.newProgram("east"), w.newProgram("west"), w.newProgram("north")
	log := new(logtest.Buffer)
	east.site.Logger = slog.New(slog.NewMultiHandler(east.site.Logger.Handler(), slog.NewTextHandler(log, nil)))
	east.options.ServeWithoutMajority = true
	east.options.Admin = testkit.ReserveAddr(t)
	east.start()
	east.awaitReady() // so it is the owner
	for _, p := range []*program{west, north} {
		p.options.Token = east.invite(1)
		p.start()
		p.awaitReady()
	}
	ct.Await(t, "both machines to get a vote", func() bool {
		response := testkit.Must(http.Get("http://" + east.options.Admin + "/metrics"))
		defer response.Body.Close()
		return strings.Contains(string(testkit.Must(io.ReadAll(response.Body))), "\nonelease_cluster_voters 3\n")
	})

	west.Close()
	north.Close()
	ct.Await(t, "east to serve alone", func() bool { return strings.Contains(log.String(), "this machine serves the site alone") })
	w.awaitPages(east.Destination(), "east")
}

// TestStockRouters checks that a machine serves and dials on routers that it reaches over I2CP.
func TestStockRouters(t *testing.T) {
	switches.SkipUnlessLong(t) // waits for an election
	t.Parallel()
	network := embedded.Start(embedded.Config{})
	t.Cleanup(func() { network.Close() })
	p := newProgram(t, "east", network.Routers()...)
	p.site.Keys, p.site.Visitors.MaxStreams, p.options.Site = testkit.Keys(t), 100, "shop"
	p.start()
	if p.Destination() != p.site.Keys.Destination {
		t.Errorf("address = %s, want that of Keys", p.Destination().Base32())
	}
	p.awaitReady()
	peer := testkit.Must(onelease.Start(onelease.Config{Routers: network.Routers(), Service: ct.Page("peer"), Logger: p.site.Logger}))
	defer peer.Close()
	awaitPage(t, peer, p.Destination(), "east")
	command(t, "a stream to the peer", func() error {
		conn, err := p.DialContext(t.Context(), "i2p", peer.Destination().Base32()+":80")
		if err == nil {
			conn.Close()
		}
		return err
	})
}

// TestMachineIsANode gives a Machine to the functions of package backend.
func TestMachineIsANode(t *testing.T) {
	switches.SkipUnlessLong(t) // waits for an election
	t.Parallel()
	network := embedded.Start(embedded.Config{})
	t.Cleanup(func() { network.Close() })
	p := newProgram(t, "east", network.Routers()...)
	p.start()
	p.awaitReady()
	var node backend.Node = p.Machine

	peer := testkit.Must(onelease.Start(onelease.Config{Routers: network.Routers(), Service: ct.Page("peer"), Logger: node.Logger()}))
	defer peer.Close()
	client := backend.HTTPClient(node)
	defer client.CloseIdleConnections()
	command(t, "the peer's page", func() error {
		response, err := client.Get("http://" + peer.Address())
		if err != nil {
			return err
		}
		return response.Body.Close()
	})

	if got, err := node.Lookup(t.Context(), peer.Address()); got != peer.Destination() {
		t.Errorf("Lookup = %s, %v; want the peer", got.Base32(), err)
	}
	testkit.Check(t, testkit.Must(node.ListenPacket(backend.Datagram2, 7)).Close())

	errDatabase := errors.New("the database is down")
	backend.ReportHealth(node, errDatabase)
	if got := p.Host().Health(); !errors.Is(got, errDatabase) {
		t.Errorf("health after ReportHealth = %v, want %v", got, errDatabase)
	}
}

// TestRunReturnsServiceError checks that a failed service stops the machine, and releases its
// directory and its port.
func TestRunReturnsServiceError(t *testing.T) {
	t.Parallel()
	broken := errors.New("no disk space")
	p := newProgram(t, "east", idleEdge(t))
	p.site.Service = backend.ServiceFunc(func(context.Context, backend.Node) error { return broken })
	for range 2 {
		if err := machine.Run(t.Context(), p.site, p.options); !errors.Is(err, broken) {
			t.Fatalf("Run = %v, want the service's error", err)
		}
	}
}

// idleEdge returns a router whose edge belongs to a private network, and is not running.
func idleEdge(t *testing.T) onelease.Router {
	return onelease.Router{Name: "a", Edge: edgetest.WriteDir(t, func(ri *i2p.RouterInfo) { ri.Options["netId"] = "99" })}
}

// TestDirectoryIsChecked checks the mistakes that only an existing directory reveals.
func TestDirectoryIsChecked(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "east", idleEdge(t))
	testkit.Check(t, testkit.Must(onelease.Start(p.site)).Close())
	refuses := func(want string, change func(*program)) {
		t.Helper()
		changed := *p
		change(&changed)
		wantRefusal(t, changed.site, changed.options, want)
	}
	refuses("would get a new address", func(p *program) { p.options.Site = "shop" })
	refuses("keys of another Destination", func(p *program) { p.site.Keys = testkit.Keys(t) })
	p.start()
	testkit.Check(t, p.Close())
	refuses("Options.Name west: this machine is east", func(p *program) { p.options.Name = "west" })

	p.site.Dir = filepath.Join(testkit.SocketDir(t), "new")
	refuses("Options.Token: ", func(p *program) { p.options.Token = "a damaged token" })
}

// TestPrivateSite checks that a machine applies Private, Clients and ClientKeys.
func TestPrivateSite(t *testing.T) {
	w, key := newWorld(t), blind.NewKey().Base64()
	host, visitor := w.newProgram("host"), w.newProgram("visitor")
	host.site.Private, host.site.Clients = "psk", []onelease.Client{{Name: "alice", Key: key}}
	visitor.site.ClientKeys = []string{key}
	host.start()
	visitor.start()
	ct.Await(t, "a client to get the page", func() bool {
		page, _ := ct.GetByName(visitor.Host(), host.Address(), 15*time.Second)
		return page == "host"
	})
	if !blind.IsAddress(host.Address()) || w.network.Lookup(host.Destination().Hash()) != nil {
		t.Errorf("address = %s; want a b33 address, and no plain LeaseSet", host.Address())
	}

	bob := w.newProgram("bob")
	command(t, "a new client", func() error {
		_ = host.RevokeClient(t.Context(), "bob") // an earlier attempt may have succeeded
		generated, err := host.AddClient(t.Context(), onelease.Client{Name: "bob"})
		bob.site.ClientKeys = []string{generated}
		return err
	})
	bob.start()
	ct.Await(t, "the new client to get the page", func() bool {
		page, _ := ct.GetByName(bob.Host(), host.Address(), 15*time.Second)
		return page == "host"
	})
	ct.Await(t, "only bob to be a client", func() bool {
		_ = host.RevokeClient(t.Context(), "alice")
		names, _ := host.Clients(t.Context())
		return slices.Equal(names, []string{"bob"})
	})
	for _, c := range []onelease.Client{{Name: "bob"}, {}, {Name: "a b"}, {Name: "\ncarol"}, {Name: "carol", Key: "short"}} {
		if _, err := host.AddClient(t.Context(), c); !errors.Is(err, onelease.ErrConfig) {
			t.Errorf("AddClient(%q) = %v, want ErrConfig", c, err)
		}
	}
}

// TestRunStopsWhileJoining cancels a machine that waits for a cluster that does not respond.
func TestRunStopsWhileJoining(t *testing.T) {
	switches.SkipUnlessLong(t) // waits for an election
	t.Parallel()
	east, west := newProgram(t, "east", idleEdge(t)), newProgram(t, "west", idleEdge(t))
	east.start()
	west.options.Token = east.invite(1)
	testkit.Check(t, east.Close())
	silent := testkit.Must(net.Listen("tcp", east.options.Address))
	defer silent.Close()

	ctx, cancel := context.WithCancel(t.Context())
	result := make(chan error, 1)
	go func() { result <- machine.Run(ctx, west.site, west.options) }()
	defer testkit.Must(silent.Accept()).Close()
	cancel()
	select {
	case err := <-result:
		testkit.Check(t, err)
	case <-time.After(30 * time.Second): // by then the request would time out by itself
		t.Fatal("Run is still joining 30 s after its cancellation")
	}

	testkit.Check(t, silent.Close())
	east.start()
	west.start() // the directory and the token are still usable
}

func TestRunIgnoresErrorAfterCancellation(t *testing.T) {
	t.Parallel()
	for _, returned := range []error{context.Canceled, http.ErrServerClosed} {
		ctx, cancel := context.WithCancel(t.Context())
		p := newProgram(t, "east", idleEdge(t))
		p.site.Service = backend.ServiceFunc(func(ctx context.Context, _ backend.Node) error {
			cancel()
			<-ctx.Done()
			return returned
		})
		if err := machine.Run(ctx, p.site, p.options); err != nil {
			t.Errorf("Run with a Service that returns %q = %v, want nil", returned, err)
		}
	}
}
