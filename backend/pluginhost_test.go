package backend

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/go-plugin"
	"google.golang.org/grpc"

	"github.com/onelease/onelease/backend/pluginpb"
	"github.com/onelease/onelease/backend/pluginwire"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/logtest"
	"github.com/onelease/onelease/test/testkit/panictest"
)

// testService is the environment variable that selects the service when the test binary runs as a
// plugin.
const testService = "ONELEASE_CHILD_SERVICE"

func TestMain(m *testing.M) {
	if service := testServices[os.Getenv(testService)]; service != nil {
		Serve(service(), ServeName("probe"), ServeVersion("1.2"))
	}
	os.Exit(panictest.Run(m))
}

// A fakeHost plays the part of Onelease. It starts the test binary as a plugin, and the test acts
// as the network.
type fakeHost struct {
	t      *testing.T
	cmd    *exec.Cmd
	client *plugin.Client
	calls  pluginpb.PluginClient
	dest   i2p.Destination
	token  pluginwire.Token
	ln     net.Listener
	log    *logtest.Buffer

	run     pluginpb.Plugin_RunClient
	cancel  context.CancelFunc // cancels run
	runErr  chan error
	opened  chan *pluginpb.Open
	closed  chan uint64
	dials   chan *hostDial
	packets chan *pluginwire.PacketConn
	// openError and lookupError are the replies to Open and Lookup. Nil means success.
	openError, lookupError error

	mu      sync.Mutex
	lastID  uint64
	waiting map[uint64]chan *pluginwire.Conn
}

// clientOnly is the plugin.Plugin that go-plugin's client needs.
type clientOnly struct{ plugin.NetRPCUnsupportedPlugin }

func (clientOnly) GRPCServer(*plugin.GRPCBroker, *grpc.Server) error { return nil }
func (clientOnly) GRPCClient(_ context.Context, _ *plugin.GRPCBroker, c *grpc.ClientConn) (any, error) {
	return pluginpb.NewPluginClient(c), nil
}

// startPlugin starts a test service and connects to it, without calling Run.
func startPlugin(t *testing.T, service string) *fakeHost {
	t.Helper()
	return startPluginCommand(t, service, exec.Command(os.Args[0]))
}

// startPluginCommand is like startPlugin, with a command that runs this program.
func startPluginCommand(t *testing.T, service string, cmd *exec.Cmd) *fakeHost {
	t.Helper()
	dir := testkit.SocketDir(t)
	h := &fakeHost{
		t: t, cmd: cmd, dest: testkit.Keys(t).Destination, token: pluginwire.Token{1, 2, 3}, log: &logtest.Buffer{},
		runErr: make(chan error, 1), opened: make(chan *pluginpb.Open, 10), closed: make(chan uint64, 10),
		dials: make(chan *hostDial, 10), packets: make(chan *pluginwire.PacketConn, 10), waiting: make(map[uint64]chan *pluginwire.Conn),
	}
	h.cmd.Env = []string{testService + "=" + service, "TMPDIR=" + dir, "PATH=/usr/bin:/bin"}
	h.client = plugin.NewClient(&plugin.ClientConfig{
		HandshakeConfig: plugin.HandshakeConfig{
			ProtocolVersion: pluginwire.ProtocolVersion, MagicCookieKey: pluginwire.CookieKey, MagicCookieValue: pluginwire.Cookie,
		},
		Plugins: plugin.PluginSet{"service": clientOnly{}}, Cmd: h.cmd, AutoMTLS: true, SkipHostEnv: true,
		AllowedProtocols: []plugin.Protocol{plugin.ProtocolGRPC},
		UnixSocketConfig: &plugin.UnixSocketConfig{TempDir: dir},
		Logger:           hclog.NewNullLogger(), Stderr: h.log, SyncStdout: h.log, SyncStderr: h.log,
	})
	t.Cleanup(h.client.Kill)
	protocol, err := h.client.Client()
	if err != nil {
		t.Fatalf("%v; log: %s", err, h.log)
	}
	calls, err := protocol.Dispense("service")
	if err != nil {
		t.Fatal(err)
	}
	h.calls = calls.(pluginpb.PluginClient)
	h.ln, err = net.Listen("unix", filepath.Join(dir, "data"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { h.ln.Close() })
	go h.serveData()
	return h
}

// begin calls Run and returns its error if the plugin does not become ready.
func (h *fakeHost) begin(settings string) error {
	ctx, cancel := context.WithCancel(context.Background())
	h.t.Cleanup(cancel)
	h.cancel = cancel
	var err error
	h.run, err = h.calls.Run(ctx)
	if err != nil {
		return err
	}
	h.send(&pluginpb.ToPlugin{Message: &pluginpb.ToPlugin_Start{Start: &pluginpb.Start{
		Destination: h.dest.Bytes(), DataSocket: h.ln.Addr().String(), Token: h.token[:], Settings: settings, Name: "test",
	}}})
	first, err := h.run.Recv()
	if err != nil {
		return err
	}
	if first.GetReady() == nil {
		h.t.Errorf("first message = %v, want Ready", first)
	}
	go func() { h.runErr <- h.receiveLoop() }()
	return nil
}

func (h *fakeHost) send(m *pluginpb.ToPlugin) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if err := h.run.Send(m); err != nil && err != io.EOF { // on EOF, Recv returns the cause
		h.t.Error(err)
	}
}

func (h *fakeHost) receiveLoop() error {
	for {
		m, err := h.run.Recv()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		switch m := m.Message.(type) {
		case *pluginpb.FromPlugin_Open:
			h.answerOpen(m.Open)
		case *pluginpb.FromPlugin_Close:
			h.closed <- m.Close.Id
		case *pluginpb.FromPlugin_Lookup:
			h.answerLookup(m.Lookup)
		}
	}
}

func (h *fakeHost) answerOpen(m *pluginpb.Open) {
	a := &pluginpb.Opened{Id: m.Id}
	if e := pluginwire.Of(h.openError); e != nil {
		a.Error, a.Code = e.Text, pluginpb.ErrorCode(e.Code)
	}
	h.send(&pluginpb.ToPlugin{Message: &pluginpb.ToPlugin_Opened{Opened: a}})
	if a.Error == "" {
		h.opened <- m
	}
}

func (h *fakeHost) answerLookup(m *pluginpb.Lookup) {
	a := &pluginpb.LookedUp{Id: m.Id, Destination: h.dest.Bytes()}
	if e := pluginwire.Of(h.lookupError); e != nil {
		a.Error, a.Code, a.Destination = e.Text, pluginpb.ErrorCode(e.Code), nil
	}
	h.send(&pluginpb.ToPlugin{Message: &pluginpb.ToPlugin_LookedUp{LookedUp: a}})
}

func (h *fakeHost) drain(limit time.Duration) {
	h.send(&pluginpb.ToPlugin{Message: &pluginpb.ToPlugin_Drain{Drain: &pluginpb.Drain{LimitMs: limit.Milliseconds()}}})
}

// exit waits for the process and returns its exit code.
func (h *fakeHost) exit() int {
	h.t.Helper()
	for deadline := time.Now().Add(testkit.WaitLimit()); !h.client.Exited(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			h.t.Fatalf("plugin process did not exit; log: %s", h.log)
		}
	}
	return h.cmd.ProcessState.ExitCode()
}

func receiveWithin[T any](t *testing.T, what string, c <-chan T) T {
	t.Helper()
	select {
	case v := <-c:
		return v
	case <-time.After(testkit.WaitLimit()):
		t.Fatalf("timed out waiting until %s", what)
		panic("unreachable")
	}
}

// A hostDial is a dial from the plugin that the test must answer.
type hostDial struct {
	*pluginwire.Conn
	address string
	limit   time.Duration
	ctx     context.Context
	unwatch func()
}

func (h *fakeHost) serveData() {
	for {
		raw, err := h.ln.Accept()
		if err != nil {
			return
		}
		p, err := pluginwire.ReadPreface(raw)
		if err != nil || !p.Token.Equal(h.token) {
			h.t.Errorf("preface = %v, %v; want one with the host's token", p, err)
		}
		switch p.Role {
		case pluginwire.Packets:
			h.packets <- pluginwire.NewPacketConn(raw, nil)
		case pluginwire.Dials:
			d := &hostDial{Conn: pluginwire.NewConn(raw)}
			d.address, d.limit, err = d.ReadDial()
			if err != nil {
				h.t.Error(err)
			}
			d.ctx, d.unwatch = d.Watch(context.Background())
			h.dials <- d
		case pluginwire.Terminates:
			raw.Close() // without a confirmation
		default:
			h.mu.Lock()
			h.waiting[p.ID] <- pluginwire.NewConn(raw)
			h.mu.Unlock()
		}
	}
}

// offer announces a stream to a port.
func (h *fakeHost) offer(port *pluginpb.Open) chan *pluginwire.Conn {
	h.mu.Lock()
	h.lastID++
	id, c := h.lastID, make(chan *pluginwire.Conn, 1)
	h.waiting[id] = c
	h.mu.Unlock()
	h.send(&pluginpb.ToPlugin{Message: &pluginpb.ToPlugin_Incoming{Incoming: &pluginpb.Incoming{Listener: port.Id, Stream: id}}})
	return c
}

// stream returns the peer's end of a stream that the plugin has accepted on port.
func (h *fakeHost) stream(port *pluginpb.Open) *pluginwire.Conn {
	h.t.Helper()
	c := receiveWithin(h.t, "a stream is accepted", h.offer(port))
	remote := i2p.NewAddr(testkit.Keys(h.t).Destination, 99)
	if err := c.Begin(&i2p.Addr{Destination: h.dest, Hash: h.dest.Hash(), Port: uint16(port.Port)}, remote); err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(func() { c.Close() })
	return c
}

// testServices are the services that the test binary can run as a plugin.
var testServices = map[string]func() Service{
	"probe":   func() Service { return &probe{} },
	"goodbye": func() Service { return ServiceFunc(sayGoodbye) },
	"plain":   func() Service { return ServiceFunc(func(context.Context, Node) error { return nil }) },
}

// A probe executes commands received on streams to its port, and replies with the results.
type probe struct {
	Port     uint16   `toml:"port" comment:"I2P port"`
	Greeting string   `toml:"greeting" comment:"sent first"`
	MaxAge   Duration `toml:"max-age"`
	node     Node
}

func (p *probe) SetDefaults() {
	if p.Port == 0 {
		p.Port = 80
	}
}

func (p *probe) Check() error {
	if p.Greeting == "bad" {
		return errors.New(`probe: setting greeting: "bad" is rude`)
	}
	return nil
}

func (p *probe) Serve(ctx context.Context, node Node) error {
	s := *p
	s.SetDefaults()
	s.node = node
	ln, err := node.Listen(s.Port)
	if err != nil {
		return err
	}
	exit := make(chan error)
	go func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			go s.handleCommand(c, exit)
		}
	}()
	select {
	case <-ctx.Done():
		if s.Greeting == "stubborn" {
			select {}
		}
		return fmt.Errorf("service canceled: %w", ctx.Err())
	case err := <-exit:
		return err
	}
}

func (p *probe) handleCommand(c net.Conn, exit chan<- error) {
	defer c.Close()
	in := bufio.NewReader(c)
	line, err := in.ReadString('\n')
	if err != nil {
		return
	}
	fmt.Fprint(c, p.Greeting)
	command, arg, _ := strings.Cut(strings.TrimSpace(line), " ")
	switch command {
	case "echo":
		io.Copy(c, in)
		c.(interface{ CloseWrite() error }).CloseWrite()
	case "shell":
		fmt.Fprint(c, exec.Command("/bin/sh", "-c", arg).Run())
	case "killwait":
		fmt.Fprint(c, killWait())
	case "addrs":
		fmt.Fprint(c, c.LocalAddr(), " ", c.RemoteAddr(), " ", p.node.Destination().Base32())
	case "dial":
		ctx, cancel := context.WithTimeout(context.Background(), testkit.WaitLimit())
		defer cancel()
		to, err := p.node.DialContext(ctx, "tcp", arg)
		if err != nil {
			fmt.Fprint(c, describeError(err))
			return
		}
		io.Copy(to, in)
		to.Close()
	case "lookup":
		dest, err := p.node.Lookup(context.Background(), arg)
		fmt.Fprint(c, dest.Base32(), describeError(err))
	case "listen":
		_, err := p.node.Listen(7)
		fmt.Fprint(c, describeError(err))
	case "read":
		_, err := io.Copy(io.Discard, in)
		p.node.Logger().Warn("read", "err", describeError(err), "n", 7)
	case "packets":
		conn, err := p.node.ListenPacket(Datagram, 7)
		if err != nil {
			fmt.Fprint(c, describeError(err))
			return
		}
		echoAll(conn)
	case "print":
		fmt.Println("on stdout", arg)
		fmt.Fprintln(os.Stderr, "on stderr", arg)
		p.node.Logger().Debug("not to be seen")
		slog.Info("by slog")
	case "panic":
		go panic("a bug") // in a goroutine with no deferred cleanup
		select {}
	case "end":
		var err error
		if arg != "" {
			err = errors.New(arg)
		}
		exit <- err
	}
}

// echoAll echoes datagrams, and replies with the error if a write fails.
func echoAll(conn net.PacketConn) {
	buffer := make([]byte, 2000)
	for {
		n, from, err := conn.ReadFrom(buffer)
		if err != nil {
			return
		}
		if _, err = conn.WriteTo(buffer[:n], from); err != nil {
			conn.WriteTo([]byte(describeError(err)), i2p.NewAddr(from.(*Addr).Destination, 1))
		}
		if string(buffer[:n]) == "big" {
			_, err = conn.WriteTo(make([]byte, 32<<10-391), from)
			conn.WriteTo([]byte(describeError(err)), from)
		}
		if string(buffer[:n]) == "close" {
			conn.Close()
		}
	}
}

// describeError returns the names of the sentinel errors that err matches, followed by its text.
func describeError(err error) string {
	text := ""
	for name, target := range map[string]error{
		"refused": streaming.ErrRefused, "ECONNREFUSED": syscall.ECONNREFUSED, "reset": streaming.ErrReset, "timeout": streaming.ErrTimeout,
		"in use": ErrPortInUse, "no frontend": ErrNoFrontend, "no signer": ErrNoSigner, "not found": sam.ResultKeyNotFound,
		"too large": ErrTooLarge, "closed": net.ErrClosed, "EOF": io.EOF, "config": ErrConfig,
	} {
		if errors.Is(err, target) {
			text += "[" + name + "]"
		}
	}
	if err != nil {
		text += " " + err.Error()
	}
	return text
}
