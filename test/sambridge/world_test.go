package sambridge

import (
	"bufio"
	"context"
	"encoding/json"
	"io"
	"net"
	"os"
	"os/exec"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/test/embedded"
	"github.com/onelease/onelease/test/i2pd/samclient"
	"github.com/onelease/onelease/test/streamservice"
)

// policy returns the policy of all Destinations, which selects short tunnels.
func policy() balancer.Policy { return balancer.Policy{Tunnels: 3, Hops: 1} }

// soaking reports whether the long versions of the tests were requested.
func soaking() bool { return os.Getenv("ONELEASE_SOAK") == "1" }

// A bridgeFixture is an embedded network in this process, and a bridge in another.
type bridgeFixture struct {
	t       *testing.T
	network *embedded.Network
	addrs   processAddrs

	mu  sync.Mutex // guards in and out, allowing one request at a time
	in  io.Writer
	out *bufio.Reader
}

// startWorld starts the network and the bridge, which run until the test finishes.
func startWorld(t *testing.T, cfg processConfig) *bridgeFixture {
	t.Helper()
	// i2pd 2.58 accepts at most one new session per Destination every 200 ms. 2.45 has no such
	// limit, so hundreds can start concurrently.
	w := &bridgeFixture{t: t, network: embedded.Start(embedded.Config{Profile: simnet.I2PD245})}
	t.Cleanup(func() { w.network.Close() })
	cfg.Routers = w.serveRouters()
	text, err := json.Marshal(cfg)
	if err != nil {
		t.Fatal(err)
	}
	w.startProcess(string(text))
	return w
}

// serveRouters makes the routers listen on the loopback interface.
func (w *bridgeFixture) serveRouters() (routers []processRouter) {
	for _, r := range w.network.Routers() {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			w.t.Fatal(err)
		}
		w.t.Cleanup(func() { ln.Close() })
		go w.network.Router(r.Name).ServeI2CP(ln)
		routers = append(routers, processRouter{
			Name: r.Name, Addr: ln.Addr().String(), Member: r.Member, Publisher: r.Publisher, DontPublish: r.DontPublish,
		})
	}
	return routers
}

// startProcess runs this binary as a bridge.
func (w *bridgeFixture) startProcess(config string) {
	w.t.Helper()
	self, err := os.Executable()
	if err != nil {
		w.t.Fatal(err)
	}
	child := exec.Command(self)
	child.Env = append(os.Environ(), envBridge+"="+config)
	child.Stderr = w.t.Output()
	in, err := child.StdinPipe()
	if err != nil {
		w.t.Fatal(err)
	}
	out, err := child.StdoutPipe()
	if err != nil {
		w.t.Fatal(err)
	}
	if err := child.Start(); err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() {
		in.Close()
		if err := child.Wait(); err != nil {
			w.t.Errorf("bridge process: %v", err)
		}
	})
	w.in, w.out = in, bufio.NewReader(out)
	w.read(&w.addrs)
}

func (w *bridgeFixture) read(into any) {
	w.t.Helper()
	line, err := w.out.ReadBytes('\n')
	if err == nil {
		err = json.Unmarshal(line, into)
	}
	if err != nil {
		w.t.Fatalf("read from the bridge process: %v", err)
	}
}

// memory returns the memory use of the bridge's process.
func (w *bridgeFixture) memory() (m memorySnapshot) {
	w.t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	if _, err := io.WriteString(w.in, "\n"); err != nil {
		w.t.Fatalf("write to the bridge process: %v", err)
	}
	w.read(&m)
	return m
}

// awaitMemory measures repeatedly until done returns true or limit has elapsed, and returns the
// last measurement.
func (w *bridgeFixture) awaitMemory(limit time.Duration, done func(memorySnapshot) bool) memorySnapshot {
	w.t.Helper()
	for began := time.Now(); ; time.Sleep(200 * time.Millisecond) {
		m := w.memory()
		if done(m) || time.Since(began) > limit {
			return m
		}
	}
}

// addPeer adds a peer that runs the stream service to the network and returns its Destination.
func (w *bridgeFixture) addPeer() (dest string) {
	w.t.Helper()
	remote := w.network.Remote()
	ln, err := remote.Stack().Listen(0)
	if err != nil {
		w.t.Fatal(err)
	}
	go streamservice.NewServer().Serve(ln)
	return remote.Destination().Base64()
}

// open opens a stream session on the bridge. The caller must close it.
func (w *bridgeFixture) open(ctx context.Context) (*samclient.Streams, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return samclient.OpenStreams(ctx, w.addrs.SAM, samclient.Options{Params: []string{"inbound.quantity=1", "outbound.quantity=1"}})
}
