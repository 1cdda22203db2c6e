//go:build linux

package wan

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/wan/netem"
)

// Every host has its own loopback, so all hosts use the same ports.
const (
	originAddr = "127.0.0.1:8080"
	adminAddr  = "127.0.0.1:7680"
)

// serverTunnel does not offer ML-KEM, which under latency makes most first visits between two i2pd
// 2.59 routers fail.
const serverTunnel = `[site]
type = http
host = 127.0.0.1
port = 8080
inport = 80
i2cp.leaseSetEncType = 4
keys = site.dat
`

// A siteKind describes how a site is served.
type siteKind struct {
	control bool // a server tunnel of i2pd instead of "onelease up" on three routers
	gzip    bool // the web server compresses text, as the server tunnel of Java I2P does
	stock   bool // the routers are i2pd: two serving routers and a publisher
	edges   bool // each Onelease router is behind an i2pd on its host
	far     bool // the routers are 30, 55 and 80 ms away, with 1 % loss
	cluster bool // three distant machines run "onelease up --cluster", each behind its edge
	alone   bool // there is only one machine, behind one edge
}

// machines returns the number of the site's routers, each of which has a machine.
func (k siteKind) machines() int {
	if k.alone {
		return 1
	}
	return 3
}

var siteKinds = map[string]siteKind{
	"i2pd":      {control: true},
	"i2pd-gzip": {control: true, gzip: true},
	"near":      {},
	"far":       {far: true},
	"machine":   {edges: true, alone: true},
	"edge":      {edges: true},
	"edge-far":  {edges: true, far: true},
	"cluster":   {edges: true, far: true, cluster: true},
	"stock":     {stock: true},
	"stock-far": {stock: true, far: true},
}

// A site is a web server behind a Destination.
type site struct {
	siteKind
	name    string
	b32     string
	server  *node
	routers []*node // if alone or in a cluster, the machines; server is the first
	program string  // onelease; set only for a cluster
	origin  originServer
	visited sync.Map // the visitors that have received a page
}

// newSite prepares a site from KIND or KIND=PROGRAM; the second form compares builds of onelease.
func (w *testNetwork) newSite(spec string) *site {
	name, program, _ := strings.Cut(spec, "=")
	kind, ok := siteKinds[name]
	if !ok {
		w.tb.Fatalf("unknown site %q: want i2pd-gzip, near, far, machine, edge, edge-far, cluster, stock or stock-far", name)
	}
	if program != "" {
		name += "-" + filepath.Base(program)
	}
	return w.newSiteOfKind(name, kind, cmp.Or(program, w.program))
}

func (w *testNetwork) newSiteOfKind(name string, kind siteKind, program string) *site {
	keys, err := i2p.GenerateKeys()
	w.check(err)
	keyFile := w.write(name+"/site.dat", keys.Bytes())
	s := &site{siteKind: kind, name: name, b32: keys.Destination.Base32()}
	s.origin.compresses = s.gzip
	if s.cluster {
		w.addMachines(s, program, keyFile)
		return s
	}
	host := w.newHost(edgeLink)
	go http.Serve(w.listen(host, originAddr), &s.origin)
	if s.control {
		s.server = w.newTunnels(name, host, serverTunnel)
		return s
	}
	args := []string{"up", "--dir", w.path(name + "/state"), "--keys", keyFile, "--proxy", "http://" + originAddr, "--admin", adminAddr}
	if s.alone {
		edge, dir := w.newEdge(name, host)
		s.server = w.newOnelease(name, host, program, append(args, "--router", "a="+dir, "--network", w.path(edgeNetwork))...)
		s.server.edge, s.routers = edge, []*node{s.server}
		return s
	}
	for i, role := range []string{"member", "member", "publisher"} {
		label := string(rune('a' + i))
		var router *node
		var address string
		switch {
		case s.stock:
			router, address = w.newStockRouter(name+"-"+label, host)
			address += "," + role
		case s.edges:
			router = w.newRouterBehindEdge(name+"-"+label, program)
			address = w.accessFile(router)
		default:
			router = w.newOneleaseRouter(name+"-"+label, program)
			address = w.accessFile(router)
		}
		link := netem.Link{Rate: edgeLink.Rate}
		if s.far {
			link = farLink(i)
		}
		w.net.Connect(host, router.host, link)
		s.routers = append(s.routers, router)
		args = append(args, "--router", label+"="+address)
	}
	s.server = w.newOnelease(name, host, program, args...)
	return s
}

// newOnelease prepares a onelease command. The test fails if the command exits unexpectedly.
func (w *testNetwork) newOnelease(name string, host *netem.Namespace, program string, args ...string) *node {
	p := i2pd.NewProcess(name, w.path(name+"/log"))
	w.tb.Cleanup(func() {
		if err := p.Crash(); err != nil {
			w.tb.Errorf("%s exited: %v", p, err)
		}
		p.Kill()
		if w.tb.Failed() {
			w.tb.Logf("log of %s:\n%s", p, strings.Join(p.LastWords(20), "\n"))
		}
	})
	args = append(args, "--log-level", "debug")
	return &node{Process: p, host: host, launch: func() error { return p.Launch(exec.Command(program, args...)) }}
}

func (w *testNetwork) newOneleaseRouter(name, program string) *node {
	host := w.newHost(edgeLink)
	return w.newOnelease(name, host, program, "router", "--dir", w.path(name+"/state"), "--network", w.path("network.toml"),
		"--address", host.Addr.String()+":20000", "--clients", host.Addr.String()+":7670", "--admin", adminAddr,
		"--bandwidth", "8192", "--share=-1")
}

// newRouterBehindEdge prepares an Onelease router, and an edge in front of it.
func (w *testNetwork) newRouterBehindEdge(name, program string) *node {
	host := w.newHost(edgeLink)
	edge, dir := w.newEdge(name, host)
	router := w.newOnelease(name, host, program, "router", "--dir", w.path(name+"/state"), "--edge", dir, "--network", w.path(edgeNetwork),
		"--clients", host.Addr.String()+":7670", "--admin", adminAddr)
	router.edge = edge
	return router
}

// newEdge prepares an i2pd that carries transit, and returns it with its data directory.
func (w *testNetwork) newEdge(name string, host *netem.Namespace) (_ *node, dir string) {
	edge, r := w.newI2pd(name+"-i2pd", host, i2pd.RouterConfig{Args: []string{"--reservedrange"}})
	ctx, cancel := context.WithTimeout(w.tb.Context(), startTimeout)
	defer cancel()
	w.check(host.Do(func() error {
		_, err := r.MakeIdentity(ctx)
		return err
	}))
	w.check(r.Learn(w.infos))
	return edge, r.Dir()
}

func (w *testNetwork) accessFile(router *node) string {
	return filepath.Join(w.dir, router.String(), "state", "router.access")
}

func (w *testNetwork) awaitAccessFile(ctx context.Context, router *node) error {
	return router.Await(ctx, "write its access file", func() error {
		_, err := os.Stat(w.accessFile(router))
		return err
	})
}

// newStockRouter prepares an i2pd, and forwards an address on the client's loopback to its I2CP port,
// as an operator's SSH tunnel would.
func (w *testNetwork) newStockRouter(name string, client *netem.Namespace) (_ *node, i2cpAddr string) {
	host := w.newHost(edgeLink)
	n, r := w.newI2pd(name, host, i2pd.RouterConfig{NoTransit: true, Args: []string{"--i2cp.address=" + host.Addr.String()}})
	target := netip.AddrPortFrom(host.Addr, netip.MustParseAddrPort(r.I2CPAddr()).Port())
	ln := w.listen(client, r.I2CPAddr())
	go func() {
		for {
			conn, err := ln.Accept()
			if err != nil {
				return
			}
			go forward(w.tb.Context(), conn, client, target.String())
		}
	}()
	return n, r.I2CPAddr()
}

func forward(ctx context.Context, local net.Conn, from *netem.Namespace, target string) {
	defer local.Close()
	remote, err := from.Dial(ctx, target)
	if err != nil {
		return
	}
	go func() {
		_, _ = io.Copy(remote, local)
		remote.Close()
	}()
	_, _ = io.Copy(local, remote)
}

func (w *testNetwork) listen(host *netem.Namespace, addr string) net.Listener {
	ln, err := host.Listen(addr)
	w.check(err)
	w.tb.Cleanup(func() { ln.Close() })
	return ln
}

// startSite starts a site's processes.
func (w *testNetwork) startSite(ctx context.Context, s *site) error {
	if s.cluster {
		return w.startMachines(ctx, s)
	}
	if s.alone {
		return errors.Join(s.server.edge.start(), s.server.start())
	}
	for _, r := range s.routers {
		// Start the edge late. In so small a network, visitors that knew it earlier would build their own
		// tunnels through it, and lose those too when it fails.
		if r.edge != nil {
			if err := r.edge.start(); err != nil {
				return err
			}
		}
		if err := r.start(); err != nil {
			return err
		}
		if !s.stock {
			if err := w.awaitAccessFile(ctx, r); err != nil {
				return err
			}
		}
	}
	return s.server.start()
}

// busiestRouter returns the router to which the site sends the most data in the given time, or nil
// for the control.
func (s *site) busiestRouter(d time.Duration) *node {
	before := map[*node]int64{}
	for _, r := range s.routers {
		before[r] = r.host.DirectBytes()
	}
	time.Sleep(d)
	if s.control {
		return nil
	}
	return slices.MaxFunc(s.routers, func(a, b *node) int {
		return cmp.Compare(a.host.DirectBytes()-before[a], b.host.DirectBytes()-before[b])
	})
}

// processorTime returns the CPU time that the site and its routers have used, and that of its edges.
func (s *site) processorTime() (site, edges time.Duration) {
	if !s.cluster && !s.alone {
		site = i2pd.ProcessorTime(s.server.Pid())
	}
	for _, r := range s.routers {
		site += i2pd.ProcessorTime(r.Pid())
		if r.edge != nil {
			edges += i2pd.ProcessorTime(r.edge.Pid())
		}
	}
	return site, edges
}

func (s *site) url(format string, args ...any) string {
	return "http://" + s.b32 + fmt.Sprintf(format, args...)
}
