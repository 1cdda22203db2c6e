package frontend

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"math/big"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/internal/memconn"
)

// TestBalancerGoneAndBackWithRedirect checks that after the leader crashes, the frontend follows
// another balancer's redirect to a new leader that is not in its list.
func TestBalancerGoneAndBackWithRedirect(t *testing.T) {
	two := func(cfg *Config) { cfg.Control.Balancers = []string{"b1", "b2"} }
	inWorld(t, simnet.I2PD258, two, func(w *world) {
		w.until("all tunnels are listed", func() bool { return len(w.leader.lastPool().GetLeases()) == 3 })
		follower, leader := startBalancer(t, w.keys), startBalancer(t, w.keys)
		defer follower.stop()
		defer leader.stop()
		follower.set(func() { follower.isLeader = false })
		seq := w.leader.lastSeq()
		leader.set(func() { leader.term, leader.seq, leader.published = 2, seq, time.Now().Add(5*time.Second) })
		w.control.add("b2", follower)
		w.control.add("b3", leader)
		w.leader.stop()
		w.until("no balancer leads", func() bool { return w.log.count("no balancer leads now") > 0 })
		w.checkSessionSurvives(10 * time.Second)
		follower.set(func() { follower.redirect = "b3" })
		w.until("the frontend is attached to the new leader", func() bool { return w.frontend.Status().Balancer == "b3" })
		w.until("the new leader's LeaseSet is installed", func() bool { return w.frontend.Status().Term == 2 })
		var p *controlpb.Pool
		leader.set(func() { p = leader.pools[0] })
		if !p.GetUp() || len(p.GetLeases()) != 3 {
			t.Errorf("first pool reported to the new leader = %v, want up with 3 leases", p)
		}
	})
}

// TestRedirectsInACircle checks that the frontend backs off if two balancers redirect to each
// other.
func TestRedirectsInACircle(t *testing.T) {
	two := func(cfg *Config) { cfg.Control.Balancers = []string{"b1", "b2"} }
	inWorld(t, simnet.I2PD258, two, func(w *world) {
		other := startBalancer(t, w.keys)
		defer other.stop()
		w.control.add("b2", other)
		w.leader.set(func() { w.leader.isLeader, w.leader.redirect = false, "b2" })
		other.set(func() { other.isLeader, other.redirect = false, "b1" })
		time.Sleep(time.Minute)
		n := w.leader.count(func() int { return w.leader.attaches }) + other.count(func() int { return other.attaches })
		if n < 10 || n > 200 { // four attempts, and then a pause of 1 to 2 s
			t.Errorf("%d attempts in a minute, want 10 to 200", n)
		}
		w.leader.set(func() { w.leader.isLeader = true })
		w.untilServing()
	})
}

// TestLeavesALeaderThatHangsOrWasDeposed checks that the frontend detects missing heartbeats. They
// are the only sign of a hung leader, which keeps its connections, or of a deposed one, which keeps
// the stream.
func TestLeavesALeaderThatHangsOrWasDeposed(t *testing.T) {
	change := map[string]func(*fakeBalancer){
		"hangs":   func(b *fakeBalancer) { b.mute = true },
		"deposed": func(b *fakeBalancer) { b.isLeader, b.redirect = false, "b2" },
	}
	for name, change := range change {
		t.Run(name, func(t *testing.T) {
			two := func(cfg *Config) { cfg.Control.Balancers = []string{"b1", "b2"} }
			inWorld(t, simnet.I2PD258, two, func(w *world) {
				w.until("the frontend is attached", func() bool { return w.frontend.Status().Balancer == "b1" })
				next := startBalancer(t, w.keys)
				defer next.stop()
				w.control.add("b2", next)
				w.leader.set(func() { change(w.leader) })
				w.within(10*time.Second, "the frontend is attached to the other balancer", func() bool { return w.frontend.Status().Balancer == "b2" })
			})
		})
	}
}

// mutualTLS returns a configuration for both sides, which share a certificate for the host "node".
func mutualTLS(t *testing.T) *tls.Config {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), DNSNames: []string{"node"}, IsCA: true, BasicConstraintsValid: true,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	pool := x509.NewCertPool()
	pool.AddCert(cert)
	return &tls.Config{
		Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}},
		RootCAs:      pool, ClientCAs: pool, ClientAuth: tls.RequireAndVerifyClientCert,
	}
}

func TestControlOverMutualTLS(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, simnet.I2PD258)
		defer w.network.Close()
		mutual := mutualTLS(t)
		w.leader.serverOptions = []grpc.ServerOption{grpc.Creds(credentials.NewTLS(mutual))}
		w.leader.stop()
		w.leader.start()
		w.control.add("node:1", w.leader)
		w.control.add("stranger:1", w.leader)
		cfg := w.config()
		cfg.Control.TLS, cfg.Control.Balancers = mutual, []string{"stranger:1", "node:1"}
		w.run(cfg)
		defer w.leader.stop()
		defer w.stop()
		w.untilServing()
		if got := w.frontend.Status().Balancer; got != "node:1" {
			t.Errorf("attached to %s, want node:1, which matches the certificate", got)
		}
	})
}

func TestSAMOverMutualTLS(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, simnet.I2PD258)
		defer w.network.Close()
		ln, mutual := memconn.Listen("SAM"), mutualTLS(t)
		cfg := w.config()
		cfg.SAM = []net.Listener{listenerAt{ln, &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 7656}}}
		cfg.SAMTLS = mutual
		cfg.BackendName = func(cert *x509.Certificate) (string, error) { return "of-" + cert.DNSNames[0], nil }
		w.run(cfg)
		defer w.leader.stop()
		defer w.stop()
		w.untilServing()
		dial := func(client *tls.Config, name string) error {
			c, err := sam.Dial(context.Background(), sam.ClientConfig{Backend: name, Weight: 3, Dial: func(ctx context.Context) (net.Conn, error) {
				nc, err := ln.Dial(ctx)
				if err != nil || client == nil {
					return nc, err
				}
				return tls.Client(nc, client), nil
			}})
			if err == nil && name != "" {
				if s := w.frontend.Status(); len(s.Named) != 1 || s.Named[0].Name != name || s.Named[0].Weight != 3 {
					t.Errorf("status = %+v, want one named backend with weight 3", s)
				}
			}
			if err == nil {
				c.Close()
			}
			return err
		}
		known := &tls.Config{RootCAs: mutual.RootCAs, Certificates: mutual.Certificates, ServerName: "node"}
		for _, name := range []string{"", "of-node"} {
			if err := dial(known, name); err != nil {
				t.Errorf("Dial with a certificate as %q = %v, want nil", name, err)
			}
		}
		if err := dial(known, "other"); err == nil || !strings.Contains(err.Error(), "belongs to backend of-node") {
			t.Errorf("Dial under another backend's name = %v, want an error naming the certificate's backend", err)
		}
		if dial(&tls.Config{RootCAs: mutual.RootCAs, ServerName: "node"}, "") == nil {
			t.Error("Dial without a certificate succeeded, want an error")
		}
		if dial(nil, "") == nil {
			t.Error("Dial without TLS succeeded, want an error")
		}
	})
}
