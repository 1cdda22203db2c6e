package tunnels

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/balancer/cluster"
	"github.com/onelease/onelease/balancer/cluster/clusterpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/link"
	"github.com/onelease/onelease/i2p/router/privatenet"
	"github.com/onelease/onelease/internal/linktest"
	"github.com/onelease/onelease/internal/pki"
)

var quiet = slog.New(slog.DiscardHandler)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// A probe records the last session that was opened at a router, to ask for its tunnels.
type probe struct {
	ctx    context.Context
	access *link.Access
	last   atomic.Pointer[request]
}

type request struct {
	Key, Fence []byte
	Program    uint64
	Length     int
}

type tap struct {
	net.Conn
	*probe
}

func (t tap) Write(b []byte) (int, error) {
	var q request
	if i := bytes.LastIndex(b, []byte(`{"Version"`)); i >= 0 && json.NewDecoder(bytes.NewReader(b[i:])).Decode(&q) == nil {
		t.last.Store(&q)
	}
	return t.Conn.Write(b)
}

func (p *probe) routers() []onelease.Router {
	p.last.Store(&request{})
	return []onelease.Router{{Name: "a", Own: &onelease.OwnRouter{Dial: func(ctx context.Context) (net.Conn, error) {
		conn, err := p.access.Dial(ctx)
		return tap{conn, p}, err
	}}}}
}

func (p *probe) await(t *testing.T, what string, done func() bool) {
	t.Helper()
	for !done() {
		select {
		case <-p.ctx.Done():
			t.Fatalf("timeout waiting for %s", what)
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// expect takes the last session over, and checks which lengths its tunnels have once there are enough.
func (p *probe) expect(t *testing.T, outbound int, wantIn, wantOut []int) {
	t.Helper()
	q, conn := p.last.Load(), link.NewConn(must(p.access.Dial(p.ctx)))
	defer conn.Close()
	s := must(conn.Open(p.ctx, link.Config{Key: [32]byte(q.Key), Program: q.Program, Fence: append(q.Fence, 1)}))
	var in, out []link.Tunnel
	p.await(t, "tunnels", func() bool {
		in, out, _ = s.Tunnels(p.ctx)
		return len(in) > 0 && len(out) >= outbound
	})
	lengths := func(tunnels []link.Tunnel) (all []int) {
		for _, tunnel := range tunnels {
			all = append(all, len(tunnel.Hops))
		}
		slices.Sort(all)
		return slices.Compact(all)
	}
	if !slices.Equal(lengths(in), wantIn) || !slices.Equal(lengths(out), wantOut) {
		t.Errorf("hops: %v inbound and %v outbound, want %v and %v", lengths(in), lengths(out), wantIn, wantOut)
	}
}

func TestTunnelSettings(t *testing.T) {
	if testing.Short() {
		t.Skip("runs a network and a cluster")
	}
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	network := must(privatenet.Start(ctx, privatenet.Config{Dir: t.TempDir(), Routers: 14}))
	defer network.Close()
	p := &probe{ctx: ctx}
	_, p.access = linktest.Serve(ctx, t, network, "a")

	t.Run("SAM options", func(t *testing.T) {
		h := must(onelease.NewHosting(onelease.HostingConfig{Routers: p.routers(), Logger: quiet}))
		defer h.Close()
		p.await(t, "the router", func() bool { return h.Routers()[0].Up })
		if _, err := h.Open(ctx, onelease.Opening{Options: i2p.Mapping{"inbound.length": "0"}}); !errors.Is(err, onelease.ErrOption) {
			t.Errorf("zero hops: %v, want ErrOption", err)
		}
		must(h.Open(ctx, onelease.Opening{Options: i2p.Mapping{
			"inbound.length": "1", "outbound.length": "2", "outbound.lengthVariance": "1", "outbound.quantity": "16",
		}}))
		p.expect(t, 16, []int{1}, []int{2, 3})
	})

	t.Run("Config.Policy", func(t *testing.T) {
		node := must(onelease.Start(onelease.Config{Dir: t.TempDir(), Routers: p.routers(), Policy: balancer.Policy{Hops: 4, Tunnels: 7}, Logger: quiet}))
		defer node.Close()
		must(0, node.Ready(ctx))
		p.expect(t, 7, []int{4}, []int{4})
	})

	t.Run("cluster policy", func(t *testing.T) {
		dir, keys := t.TempDir(), must(i2p.GenerateKeys())
		local := must(cluster.StartLocal(ctx, cluster.LocalConfig{Dir: dir, Balancers: 1, Keys: keys, Logger: quiet}))
		must(local.Join(ctx, pki.Backend, "web"))
		must(local.Join(ctx, pki.Operator, "op"))
		local.Close()
		ln := must(net.Listen("tcp", "127.0.0.1:0"))
		addr := ln.Addr().String()
		leader := must(cluster.Start(cluster.Config{Dir: filepath.Join(dir, "b1"), Listener: ln, Logger: quiet}))
		defer leader.Close()
		must(0, leader.Unlock(keys))
		node := must(onelease.Start(onelease.Config{
			Routers: p.routers(), Cluster: &onelease.Cluster{Dir: filepath.Join(dir, "backend-web"), Balancers: []string{addr}}, Logger: quiet,
		}))
		defer node.Close()
		up := func(hops int) func() bool {
			return func() bool { return p.last.Load().Length == hops && node.OwnRouters().Routers[0].Up }
		}
		p.await(t, "the default policy", up(3))
		operator := must(cluster.NewClient(filepath.Join(dir, "operator-op"), addr))
		must(must(operator.To(addr)).SetPolicy(ctx, &clusterpb.SetPolicyRequest{Policy: &clusterpb.Policy{Hops: 4}}))
		p.await(t, "the new policy", up(4))
		p.expect(t, 5, []int{4}, []int{4})
	})
}
