package simnet_test

import (
	"context"
	"crypto/ecdh"
	"errors"
	"io"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/i2cp"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/test/testkit"
)

// inNetwork runs f in virtual time, in a network with one router of the given profile.
func inNetwork(t *testing.T, profile simnet.Profile, f func(t *testing.T, n *simnet.Network, r *simnet.Router)) {
	synctest.Test(t, func(t *testing.T) {
		n := simnet.New(simnet.Config{Seed: 1})
		defer n.Close()
		f(t, n, n.NewRouter(simnet.RouterConfig{Name: "r", Profile: profile}))
	})
}

// inspect waits until the client is idle and then runs f with the client locked, so that f can
// examine the received messages.
func (c *testClient) inspect(f func()) {
	synctest.Wait()
	c.record(f)
}

// waitRequest waits for the n-th lease request and returns its leases.
func (c *testClient) waitRequest(n int) []i2p.Lease {
	c.t.Helper()
	for range 60 * 1000 {
		var got []i2p.Lease
		c.record(func() {
			if len(c.requests) >= n {
				got = c.requests[n-1]
			}
		})
		if got != nil {
			return got
		}
		time.Sleep(time.Millisecond)
	}
	c.t.Fatal("timed out after 1m waiting for a lease request")
	return nil
}

func TestUnansweredRequestEndsSession(t *testing.T) {
	inNetwork(t, simnet.I2PD258, func(t *testing.T, n *simnet.Network, r *simnet.Router) {
		c := open(t, r, testkit.Keys(t), nil)
		c.waitRequest(1)
		requestedAt := time.Now()
		time.Sleep(time.Minute)
		c.inspect(func() {
			if len(c.requests) != 1 {
				t.Errorf("%d requests while the first was pending, want 1", len(c.requests))
			}
			if !errors.Is(c.ended, io.EOF) {
				t.Errorf("connection ended with %v, want EOF", c.ended)
			}
			if d := c.endedAt.Sub(requestedAt); d < 9990*time.Millisecond || d > 10*time.Second {
				t.Errorf("connection ended after %v, want 10 s", d)
			}
		})
	})
}

func TestRequests(t *testing.T) {
	inNetwork(t, simnet.I2PD245, func(t *testing.T, n *simnet.Network, r *simnet.Router) {
		c := dial(t, r, testkit.Keys(t))
		c.answerLeaseRequests(newX25519())
		c.start()
		c.create(i2p.Mapping{"inbound.quantity": "3", "inbound.length": "0"})
		time.Sleep(20 * time.Second)
		c.inspect(func() {
			if len(c.requests) != 3 || len(c.requests[0]) != 1 || len(c.requests[2]) != 3 {
				t.Errorf("%d requests in 20 s, want 3, of 1, 2 and 3 leases", len(c.requests))
			}
		})
		time.Sleep(30 * time.Minute)
		c.inspect(func() {
			if len(c.requests) < 9 || len(c.requests) > 16 {
				t.Errorf("%d requests in half an hour, want one per tunnel every 8.5 minutes", len(c.requests))
			}
			for _, leases := range c.requests {
				checkLeases(t, leases, 5)
			}
			if c.ended != nil {
				t.Errorf("connection ended with %v, want it open", c.ended)
			}
		})
	})
}

// checkLeases checks that there are at most maxLeases leases and that their gateways differ.
func checkLeases(t *testing.T, leases []i2p.Lease, maxLeases int) {
	t.Helper()
	if len(leases) > maxLeases {
		t.Errorf("%d leases, want at most quantity + 2", len(leases))
	}
	gateways := map[i2p.Hash]bool{}
	for _, lease := range leases {
		if gateways[lease.Gateway] {
			t.Errorf("two leases have the same gateway")
		}
		gateways[lease.Gateway] = true
	}
}

// invalid holds functions that produce LeaseSets that i2pd silently drops.
var invalid = map[string]func(keys *i2p.Keys, key *ecdh.PrivateKey, ls *i2p.LeaseSet2) (*i2p.Keys, *ecdh.PrivateKey){
	"wrong signer": func(keys *i2p.Keys, key *ecdh.PrivateKey, ls *i2p.LeaseSet2) (*i2p.Keys, *ecdh.PrivateKey) {
		other, _ := i2p.GenerateKeys()
		return other, key
	},
	"expires too late": func(keys *i2p.Keys, key *ecdh.PrivateKey, ls *i2p.LeaseSet2) (*i2p.Keys, *ecdh.PrivateKey) {
		ls.Published = time.Now().Add(100 * time.Second)
		ls.Expires = time.Now().Add(12*time.Minute + 2*time.Second)
		return keys, key
	},
	"lease ends too late": func(keys *i2p.Keys, key *ecdh.PrivateKey, ls *i2p.LeaseSet2) (*i2p.Keys, *ecdh.PrivateKey) {
		ls.Leases[0].End = time.Now().Add(12*time.Minute + 2*time.Second)
		return keys, key
	},
	"published too long ago": func(keys *i2p.Keys, key *ecdh.PrivateKey, ls *i2p.LeaseSet2) (*i2p.Keys, *ecdh.PrivateKey) {
		ls.Published = time.Now().Add(-12*time.Minute - 2*time.Second)
		ls.Expires = ls.Published.Add(660 * time.Second)
		return keys, key
	},
	"wrong private key": func(keys *i2p.Keys, key *ecdh.PrivateKey, ls *i2p.LeaseSet2) (*i2p.Keys, *ecdh.PrivateKey) {
		return keys, newX25519()
	},
	"wrong Destination": func(keys *i2p.Keys, key *ecdh.PrivateKey, ls *i2p.LeaseSet2) (*i2p.Keys, *ecdh.PrivateKey) {
		other, _ := i2p.GenerateKeys()
		ls.Destination = other.Destination
		return other, key
	},
}

// installBroken installs a LeaseSet that corrupt has made invalid.
func (c *testClient) installBroken(leases []i2p.Lease, corrupt func(*i2p.Keys, *ecdh.PrivateKey, *i2p.LeaseSet2) (*i2p.Keys, *ecdh.PrivateKey)) {
	key := newX25519()
	now := time.Now().Truncate(time.Second)
	ls := &i2p.LeaseSet2{Destination: c.keys.Destination, Published: now, Expires: now.Add(10 * time.Minute),
		Keys: []i2p.EncryptionKey{{Type: i2p.CryptoX25519, Key: key.PublicKey().Bytes()}}, Leases: leases}
	signer, private := corrupt(c.keys, key, ls)
	raw, err := ls.Sign(signer)
	if err != nil {
		c.t.Fatal(err)
	}
	c.install(raw, private)
}

func TestInvalidLeaseSetIsNoAnswer(t *testing.T) {
	for name, corrupt := range invalid {
		t.Run(name, func(t *testing.T) {
			inNetwork(t, simnet.I2PD258, func(t *testing.T, n *simnet.Network, r *simnet.Router) {
				c := open(t, r, testkit.Keys(t), nil)
				leases := c.waitRequest(1)
				requestedAt := time.Now()
				time.Sleep(4 * time.Second)
				c.installBroken(leases, corrupt)
				time.Sleep(time.Minute)
				c.inspect(func() {
					if d := c.endedAt.Sub(requestedAt); d < 9990*time.Millisecond || d > 10*time.Second {
						t.Errorf("connection ended after %v (%v), want 10 s after the request", d, c.ended)
					}
				})
				if s := r.Stats(); s.Invalid != 1 {
					t.Errorf("Stats().Invalid = %d, want 1", s.Invalid)
				}
			})
		})
	}
}

func TestUnaskedLeaseSetAnswers(t *testing.T) {
	inNetwork(t, simnet.I2PD258, func(t *testing.T, n *simnet.Network, r *simnet.Router) {
		c := open(t, r, testkit.Keys(t), i2p.Mapping{"inbound.quantity": "1"})
		leases := c.waitRequest(1)
		key := newX25519()
		for i := range 5 { // one requested, four unsolicited
			c.install(signLeases(t, c.keys, key, time.Now().Add(time.Duration(i)*time.Second), leases), key)
		}
		time.Sleep(time.Minute)
		c.inspect(func() {
			if c.ended != nil {
				t.Errorf("connection ended with %v, want it open", c.ended)
			}
		})
	})
}

func TestJavaPatienceAndDisconnect(t *testing.T) {
	inNetwork(t, simnet.JavaI2P, func(t *testing.T, n *simnet.Network, r *simnet.Router) {
		c := open(t, r, testkit.Keys(t), nil)
		c.waitRequest(1)
		requestedAt := time.Now()
		time.Sleep(10 * time.Minute)
		c.inspect(func() {
			if d := c.endedAt.Sub(requestedAt).Round(time.Second); d != 6*time.Minute || len(c.reasons) != 1 {
				t.Errorf("connection ended after %v with reasons %q; want 6 min and one Disconnect", d, c.reasons)
			}
		})
		c = open(t, r, testkit.Keys(t), nil)
		c.installBroken(c.waitRequest(1), invalid["wrong private key"])
		time.Sleep(time.Second)
		c.inspect(func() {
			if c.ended == nil || len(c.reasons) != 1 {
				t.Errorf("after an invalid LeaseSet: connection error = %v, reasons = %q; want a Disconnect", c.ended, c.reasons)
			}
		})
	})
}

func TestCreateSession(t *testing.T) {
	inNetwork(t, simnet.I2PD258, func(t *testing.T, n *simnet.Network, r *simnet.Router) {
		keys := testkit.Keys(t)
		first := open(t, r, keys, nil)
		synctest.Wait()
		second := open(t, r, keys, nil)
		first.create(nil)
		forged := dial(t, r, testkit.Keys(t))
		forged.start()
		config, _ := i2cp.BuildSessionConfig(forged.keys, forged.keys.Destination, nil, time.Now())
		config[len(config)-1] ^= 1
		forged.write(i2cp.AppendCreateSession(nil, config))
		for _, want := range []struct {
			c      *testClient
			states []i2cp.SessionState
		}{
			{first, []i2cp.SessionState{i2cp.SessionCreated, i2cp.SessionRefused}},
			{second, []i2cp.SessionState{i2cp.SessionInvalid}},
			{forged, []i2cp.SessionState{i2cp.SessionInvalid}},
		} {
			want.c.inspect(func() {
				if len(want.c.states) != len(want.states) || want.c.states[len(want.states)-1] != want.states[len(want.states)-1] {
					t.Errorf("session states = %v, want %v", want.c.states, want.states)
				}
			})
		}
	})
}

func TestJavaChecksDate(t *testing.T) {
	inNetwork(t, simnet.JavaI2P, func(t *testing.T, n *simnet.Network, r *simnet.Router) {
		for skew, want := range map[time.Duration]i2cp.SessionState{2 * time.Minute: i2cp.SessionCreated, 4 * time.Minute: i2cp.SessionInvalid} {
			c := dial(t, r, testkit.Keys(t))
			c.start()
			config, _ := i2cp.BuildSessionConfig(c.keys, c.keys.Destination, nil, time.Now().Add(skew))
			c.write(i2cp.AppendCreateSession(nil, config))
			c.inspect(func() {
				if len(c.states) != 1 || c.states[0] != want {
					t.Errorf("date off by %v: session states = %v, want %v", skew, c.states, want)
				}
			})
		}
	})
}

func TestMalformedEndsOnlyItsSession(t *testing.T) {
	inNetwork(t, simnet.I2PD258, func(t *testing.T, n *simnet.Network, r *simnet.Router) {
		good := dial(t, r, testkit.Keys(t))
		good.answerLeaseRequests(newX25519())
		good.start()
		good.create(nil)
		for name, bad := range map[string][]byte{
			"frame too big":     {0, 1, 0, 0, 5},
			"short SendMessage": {0, 0, 0, 3, 5, 1, 2, 3},
			"short HostLookup":  {0, 0, 0, 1, 38, 1},
			"short Reconfigure": {0, 0, 0, 1, 2, 1},
		} {
			c := dial(t, r, testkit.Keys(t))
			c.start()
			c.write(bad, nil)
			c.inspect(func() {
				if !errors.Is(c.ended, io.EOF) {
					t.Errorf("%s: connection ended with %v, want EOF", name, c.ended)
				}
			})
		}
		time.Sleep(time.Minute)
		good.inspect(func() {
			if good.ended != nil {
				t.Errorf("well-behaved session ended with %v, want it open", good.ended)
			}
		})
	})
}

func TestDestroySession(t *testing.T) {
	inNetwork(t, simnet.I2PD258, func(t *testing.T, n *simnet.Network, r *simnet.Router) {
		keys := testkit.Keys(t)
		c := open(t, r, keys, nil)
		c.inspect(func() {})
		c.write(i2cp.DestroySession{Session: c.session()}.AppendFrame(nil))
		c.inspect(func() {
			if len(c.states) != 2 || c.states[1] != i2cp.SessionDestroyed || !errors.Is(c.ended, io.EOF) {
				t.Errorf("after DestroySession: states = %v, connection error = %v; want SessionDestroyed and EOF", c.states, c.ended)
			}
		})
		again := open(t, r, keys, nil)
		again.inspect(func() {
			if len(again.states) != 1 || again.states[0] != i2cp.SessionCreated {
				t.Errorf("new session for the same Destination: states = %v, want SessionCreated", again.states)
			}
		})
	})
}

func TestDialFails(t *testing.T) {
	inNetwork(t, simnet.I2PD258, func(t *testing.T, n *simnet.Network, r *simnet.Router) {
		r.Kill()
		if _, err := r.DialI2CP(context.Background()); !errors.Is(err, simnet.ErrRouterDown) || !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("DialI2CP on a killed router = %v, want ErrRouterDown and ECONNREFUSED", err)
		}
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		if _, err := r.DialI2CP(ctx); !errors.Is(err, context.Canceled) {
			t.Errorf("DialI2CP with a canceled context = %v, want context.Canceled", err)
		}
	})
}

func TestDateLookupAndNames(t *testing.T) {
	inNetwork(t, simnet.I2PD258, func(t *testing.T, n *simnet.Network, r *simnet.Router) {
		remote := n.NewRemote(simnet.RemoteConfig{Published: true})
		time.Sleep(30 * time.Second)
		hash := remote.Destination().Hash()
		n.SetName("echo.i2p", hash)
		c := dial(t, r, testkit.Keys(t))
		c.start()
		c.write(i2cp.GetDate{Version: "0.9.60"}.AppendFrame(nil))
		for i, m := range []i2cp.HostLookup{
			{Kind: i2cp.LookupByHash, Hash: hash},
			{Kind: i2cp.LookupByName, Name: "echo.i2p"},
			{Kind: i2cp.LookupByName, Name: hash.Base32()},
			{Kind: i2cp.LookupByName, Name: "nobody.i2p"},
			{Kind: i2cp.LookupByHash, Hash: i2p.Hash{1}},
		} {
			m.Session, m.Request = i2cp.NoSession, uint32(i)
			c.write(m.AppendFrame(nil))
		}
		time.Sleep(time.Second)
		c.inspect(func() {
			if len(c.dates) != 1 || !c.dates[0].Date.Equal(time.Now().Add(-time.Second)) {
				t.Errorf("SetDate messages = %v, want one with the time of the request", c.dates)
			}
			if len(c.replies) != 5 {
				t.Fatalf("router sent %d lookup replies, want 5", len(c.replies))
			}
			for _, m := range c.replies {
				if found := m.Result == i2cp.HostFound && m.Destination == remote.Destination(); found != (m.Request < 3) {
					t.Errorf("lookup %d: result = %v, want found = %v", m.Request, m.Result, m.Request < 3)
				}
			}
		})
	})
}

// TestLookupWithOptions checks that Java I2P supports lookups with options and i2pd does not.
func TestLookupWithOptions(t *testing.T) {
	for _, c := range []struct {
		profile                        simnet.Profile
		found, noLeaseSet, unknownName i2cp.HostResult
	}{
		{simnet.I2PD258, i2cp.HostFailure, i2cp.HostFailure, i2cp.HostFailure},
		{simnet.JavaI2P, i2cp.HostFound, i2cp.HostNoLeaseSet, i2cp.HostFailure},
	} {
		t.Run(c.profile.Name, func(t *testing.T) {
			inNetwork(t, c.profile, func(t *testing.T, n *simnet.Network, r *simnet.Router) {
				remote := n.NewRemote(simnet.RemoteConfig{Published: true})
				time.Sleep(30 * time.Second)
				n.SetName("echo.i2p", remote.Destination().Hash())
				client := dial(t, r, testkit.Keys(t))
				client.start()
				for i, m := range []i2cp.HostLookup{
					{Kind: i2cp.LookupOptionsByName, Name: "echo.i2p"},
					{Kind: i2cp.LookupOptionsByHash, Hash: i2p.Hash{1}},
					{Kind: i2cp.LookupOptionsByName, Name: "nobody.i2p"},
				} {
					m.Session, m.Request = i2cp.NoSession, uint32(i)
					client.write(m.AppendFrame(nil))
				}
				time.Sleep(time.Second)
				client.inspect(func() {
					want := []i2cp.HostResult{c.found, c.noLeaseSet, c.unknownName}
					for _, m := range client.replies {
						if m.Result != want[m.Request] || (m.Options != nil) != (m.Result == i2cp.HostFound) {
							t.Errorf("lookup %d: result = %v, options = %v; want %v, with options only if found", m.Request, m.Result, m.Options, want[m.Request])
						}
					}
					if len(client.replies) != 3 {
						t.Errorf("router sent %d lookup replies, want 3", len(client.replies))
					}
				})
			})
		})
	}
}

func TestStatuses(t *testing.T) {
	inNetwork(t, simnet.I2PD258, func(t *testing.T, n *simnet.Network, r *simnet.Router) {
		remote := n.NewRemote(simnet.RemoteConfig{Published: true})
		c := dial(t, r, testkit.Keys(t))
		c.answerLeaseRequests(newX25519())
		c.start()
		c.create(nil)
		c.inspect(func() {})
		c.send(remote.Destination(), []byte("early"), 1)
		time.Sleep(30 * time.Second)
		c.send(testkit.Keys(t).Destination, []byte("to nobody"), 2)
		time.Sleep(time.Minute)
		c.send(remote.Destination(), []byte("new session"), 3)
		time.Sleep(time.Second)
		c.send(remote.Destination(), []byte("dropped, awaiting the reply"), 4)
		time.Sleep(time.Second)
		c.send(remote.Destination(), []byte("no status"), 0)
		want := []i2cp.Status{i2cp.StatusNoLocalTunnels, i2cp.StatusAccepted, i2cp.StatusNoLeaseSet,
			i2cp.StatusAccepted, i2cp.StatusHandedOn, i2cp.StatusAccepted, i2cp.StatusHandedOn}
		c.inspect(func() {
			if !slices.Equal(c.statuses, want) {
				t.Errorf("statuses = %v, want %v", c.statuses, want)
			}
		})
		if s := r.Stats(); s.Lost[simnet.LostAwaitingReply] != 2 {
			t.Errorf("%d messages dropped while awaiting the reply, want 2", s.Lost[simnet.LostAwaitingReply])
		}
	})
}

func TestReconfigure(t *testing.T) {
	inNetwork(t, simnet.I2PD258, func(t *testing.T, n *simnet.Network, r *simnet.Router) {
		gateway := r.FastTier()[3]
		c := dial(t, r, testkit.Keys(t))
		c.answerLeaseRequests(newX25519())
		c.start()
		c.create(i2p.Mapping{"explicitPeers": i2p.Base64.EncodeToString(gateway[:]), "inbound.quantity": "4"})
		time.Sleep(time.Minute)
		c.inspect(func() {
			if len(c.requests) != 1 || c.requests[0][0].Gateway != gateway {
				t.Errorf("requests = %v, want one with the explicit peer as gateway", c.requests)
			}
		})
		config, _ := i2cp.BuildSessionConfig(c.keys, c.keys.Destination, i2p.Mapping{"inbound.quantity": "4"}, time.Now())
		c.write(i2cp.ReconfigureSession{Session: c.session(), Config: config}.AppendFrame(nil))
		time.Sleep(16 * time.Second)
		c.inspect(func() {
			if last := c.requests[len(c.requests)-1]; len(last) != 4 || last[0].Gateway != gateway {
				t.Errorf("%d leases after Reconfigure, want 4 at the same gateway", len(last))
			}
		})
	})
}
