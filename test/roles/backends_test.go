package roles

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/sam/affinity"
	"github.com/onelease/onelease/i2p/streaming"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

const echoPort = 7

// pageAndEcho serves its name as a page, and echoes streams until their visitors close them.
func pageAndEcho(name string) backend.Service {
	return backend.Services(ct.Page(name), backend.Listener(echoPort, func(ctx context.Context, ln net.Listener) error {
		var handlers sync.WaitGroup
		defer handlers.Wait()
		for {
			conn, err := ln.Accept()
			if err != nil {
				return err
			}
			handlers.Go(func() {
				defer conn.Close()
				defer context.AfterFunc(ctx, func() { conn.SetDeadline(time.Now().Add(backend.TimeToEnd(ctx))) })()
				io.Copy(conn, conn)
			})
		}
	}))
}

// addSharingBackend starts a backend with a SAM address, so that it can serve a share of the
// visitors.
func (w *testCluster) addSharingBackend(name string, weight int, standby bool) {
	w.AddBackend(name, func(spec *assembly.Spec) {
		w.share(spec, name)
		spec.Cluster.Weight, spec.Cluster.Standby = weight, standby
	})
	w.awaitReady(name)
}

// share lets the named backend serve visitors beside the owner.
func (w *testCluster) share(spec *assembly.Spec, name string) {
	spec.Cluster.SAM = name + ":7670"
	spec.Cluster.Listen = func(string) (net.Listener, error) { return w.LAN.Listen(name), nil }
	spec.Backends[0].Service = pageAndEcho(name)
}

// visitorPreferring returns a visitor that prefers the backends in the given order when their
// weights are equal: it goes to the first backend, to the second if the first is unavailable, and
// so on.
func (w *testCluster) visitorPreferring(names ...string) *onelease.Hosted {
search:
	for {
		keys := ct.Must(i2p.GenerateKeys())
		key := affinity.SenderKey(keys.Destination.Hash())
		for i, next := range names[1:] {
			if affinity.Score(key, affinity.Tag(names[i]), 1) <= affinity.Score(key, affinity.Tag(next), 1) {
				continue search
			}
		}
		return ct.Must(w.visitors.Open(w.t.Context(), onelease.Opening{Keys: keys, Options: i2p.Mapping{"inbound.quantity": "2"}}))
	}
}

// awaitServing waits until the leader lists exactly these backends as serving.
func (w *testCluster) awaitServing(want string, limit time.Duration) {
	w.t.Helper()
	took := ct.Await(w.t, want+" to serve", func() bool {
		var names []string
		for _, b := range w.Status().GetBackends() {
			if b.GetServing() {
				names = append(names, b.GetName())
			}
		}
		return strings.Join(names, " ") == want
	})
	if took > limit {
		w.t.Errorf("backends %q began serving after %v, want at most %v", want, took, limit)
	}
}

func (w *testCluster) openEcho(v *onelease.Hosted) net.Conn {
	w.t.Helper()
	conn := ct.Must(v.Host().DialPorts(w.t.Context(), w.Keys.Destination.Base32(), 0, echoPort))
	w.t.Cleanup(func() { backend.Reset(conn) })
	w.expectEcho(conn, 10*time.Second)
	time.Sleep(time.Second) // wait until the stream's record is replicated
	return conn
}

func (w *testCluster) expectEcho(conn net.Conn, limit time.Duration) {
	w.t.Helper()
	start, want := time.Now(), strings.Repeat(time.Now().String(), 100)
	conn.SetDeadline(start.Add(limit))
	io.WriteString(conn, want)
	got := make([]byte, len(want))
	if _, err := io.ReadFull(conn, got); err != nil || string(got) != want {
		w.t.Fatalf("no matching echo within %v: %v", limit, err)
	}
	w.t.Logf("echo after %v", time.Since(start))
}

func (w *testCluster) expectReset(conn net.Conn, limit time.Duration) {
	w.t.Helper()
	conn.SetDeadline(time.Now().Add(limit))
	if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, streaming.ErrReset) {
		w.t.Errorf("read from a lost backend's stream: got %v, want a reset within %v", err, limit)
	}
}

func runWithThreeBackends(t *testing.T, test func(*testing.T, *testCluster)) {
	runCluster(t, 1, 2, 0, func(t *testing.T, w *testCluster) {
		for _, name := range []string{"w1", "w2", "w3"} {
			w.addSharingBackend(name, 1, false)
		}
		w.awaitServing("w1 w2 w3", 2*time.Second)
		test(t, w)
	})
}

// TestStreamsOutliveOwner checks that only the streams of a lost backend break, whether or not it
// is the owner, and that their visitors receive a reset.
func TestStreamsOutliveOwner(t *testing.T) {
	for name, failBackend := range map[string]func(*testCluster, string){"killed": (*testCluster).Kill, "hung": func(w *testCluster, name string) { w.LAN.Hang(name) }} {
		t.Run(name, func(t *testing.T) {
			runWithThreeBackends(t, func(t *testing.T, w *testCluster) {
				v := w.visitorPreferring("w1", "w3", "w2")
				conn1, conn2, conn3 := w.openEcho(v), w.openEcho(w.visitorPreferring("w2", "w1", "w3")), w.openEcho(w.visitorPreferring("w3", "w1", "w2"))
				failBackend(w, "w1")
				w.expectEcho(conn3, 20*time.Second)
				w.expectEcho(conn2, 10*time.Second)
				w.expectReset(conn1, 10*time.Second)
				w.expectPage(v, "w3", 10*time.Second)
				time.Sleep(10 * time.Second)
				w.expectEcho(conn3, 5*time.Second)

				failBackend(w, "w3")
				w.awaitServing("w2", 5*time.Second)
				w.expectPage(v, "w2", 10*time.Second)
				w.expectReset(conn3, 25*time.Second)
				w.expectEcho(conn2, 5*time.Second)
			})
		})
	}
}

func TestStoppingOwnerFinishesStreams(t *testing.T) {
	runWithThreeBackends(t, func(t *testing.T, w *testCluster) {
		v := w.visitorPreferring("w1", "w3", "w2")
		conn, owner, stopped := w.openEcho(v), w.Backends["w1"], make(chan error, 1)
		go func() { stopped <- owner.Close() }()
		w.awaitOwner("w2", time.Second)
		w.expectEcho(conn, 10*time.Second)
		w.awaitServing("w2 w3", 3*time.Second)
		w.expectPage(v, "w3", 10*time.Second)
		time.Sleep(10 * time.Second)
		w.expectEcho(conn, 5*time.Second)
		conn.Close()
		if start, err := time.Now(), <-stopped; err != nil || time.Since(start) > 3*time.Second {
			t.Errorf("owner's Close returned %v after its last stream closed, with error %v; want at most 3s and nil", time.Since(start), err)
		}
	})
}

// TestStoppingOwnerDoesNotLinger checks that an owner without a SAM address stops promptly. The
// hand-over resets its streams, so there is nothing to wait for.
func TestStoppingOwnerDoesNotLinger(t *testing.T) {
	runCluster(t, 1, 1, 0, func(t *testing.T, w *testCluster) {
		for _, name := range []string{"w1", "w2"} {
			w.AddBackend(name, func(spec *assembly.Spec) { spec.Backends[0].Service, spec.Patience = pageAndEcho(name), 5*time.Minute })
			w.awaitReady(name)
		}
		conn := w.openEcho(w.newVisitor())
		if start, err := time.Now(), w.Backends["w1"].Close(); err != nil || time.Since(start) > 8*time.Second {
			t.Errorf("owner's Close returned after %v with error %v, want at most 8s and nil", time.Since(start), err)
		}
		w.expectReset(conn, 10*time.Second)
	})
}

func TestRemovedBackendIsCutOff(t *testing.T) {
	runWithThreeBackends(t, func(t *testing.T, w *testCluster) {
		v := w.visitorPreferring("w3", "w2", "w1")
		w.expectPage(v, "w3", 10*time.Second)
		ct.Check(w.change(clusterpb.ChangeRequest_KIND_REMOVE_BACKEND, "w3"))
		w.awaitServing("w1 w2", 2*time.Second)
		time.Sleep(10 * time.Second)
		if w.expectPage(v, "w2", 10*time.Second); w.Backends["w3"].Status().Own.Detached == nil {
			t.Error("removed backend is still attached, want it detached")
		}
	})
}

var errServiceDown = errors.New("the database is down")

// TestSharesFollowHealth checks that visitors go to healthy backends first and then to standbys,
// that the owner does not change, and that the status is accurate.
func TestSharesFollowHealth(t *testing.T) {
	runCluster(t, 1, 1, 0, func(t *testing.T, w *testCluster) {
		w.addSharingBackend("w1", 1, false)
		w.addSharingBackend("w2", 1, false)
		w.addSharingBackend("w3", 1, true)
		v := w.visitorPreferring("w3", "w1", "w2")
		for _, step := range []struct {
			backend       string
			health        error
			serving, page string
			reachable     bool
		}{
			{"w1", nil, "w1 w2", "w1", true},
			{"w1", errServiceDown, "w2", "w2", true},
			{"w2", errServiceDown, "w3", "w3", true},
			{"w3", errServiceDown, "w1 w2", "w1", false},
			{"w2", nil, "w2", "w2", true},
		} {
			w.Backends[step.backend].Host().ReportHealth(step.health)
			w.awaitServing(step.serving, 2*time.Second)
			w.expectPage(v, step.page, 10*time.Second)
			time.Sleep(6 * time.Second)
			if s := w.Status(); (s.GetUnreachable() == "") != step.reachable || w.ownerCount() != 1 {
				t.Errorf("step %+v: %d owners so far (want 1), unreachable reason %q", step, w.ownerCount(), s.GetUnreachable())
			}
		}
	})
}

// TestOwnerWithoutService checks that, without SAM addresses, ownership moves to a backend whose
// service is healthy.
func TestOwnerWithoutService(t *testing.T) {
	runCluster(t, 1, 1, 2, func(t *testing.T, w *testCluster) {
		v, backend1, backend2 := w.newVisitor(), w.Backends["w1"], w.Backends["w2"]
		backend1.Host().ReportHealth(errServiceDown)
		w.awaitOwner("w2", 6*time.Second)
		if w.expectPage(v, "w2", 20*time.Second); backend1.Status().Own.Unfit == nil {
			t.Error("standby whose service is down has Unfit = nil, want an error")
		}
		backend2.Host().ReportHealth(errServiceDown)
		time.Sleep(20 * time.Second)
		if s := w.Status(); w.ownerCount() != 2 || !strings.Contains(s.GetUnreachable(), errServiceDown.Error()) {
			t.Errorf("%d owners so far, unreachable reason %q; want 2 owners and the service's error", w.ownerCount(), s.GetUnreachable())
		}
	})
}

// TestTenBackends checks that each visitor reaches the one of ten backends that the weights select.
// TestWeights in package backend checks the proportions with many more visitors.
func TestTenBackends(t *testing.T) {
	runCluster(t, 1, 1, 0, func(t *testing.T, w *testCluster) {
		weights, listed := map[string]int{}, map[string]int{}
		for i := range 10 {
			weights[fmt.Sprint("w", i)] = i + 1
			w.addSharingBackend(fmt.Sprint("w", i), i+1, false)
		}
		w.awaitServing("w0 w1 w2 w3 w4 w5 w6 w7 w8 w9", 2*time.Second)
		for _, b := range w.Status().GetBackends() {
			listed[b.GetName()] = int(b.GetWeight())
		}
		if !maps.Equal(listed, weights) {
			t.Errorf("weights in the leader's status = %v, want %v", listed, weights)
		}
		for len(listed) > 0 {
			keys, best := ct.Must(i2p.GenerateKeys()), "w0"
			key := affinity.SenderKey(keys.Destination.Hash())
			for name, weight := range weights {
				if affinity.Score(key, affinity.Tag(name), weight) > affinity.Score(key, affinity.Tag(best), weights[best]) {
					best = name
				}
			}
			if listed[best] != 0 {
				delete(listed, best)
				w.expectPage(ct.Must(w.visitors.Open(t.Context(), onelease.Opening{Keys: keys, Options: i2p.Mapping{"inbound.quantity": "2"}})), best, 20*time.Second)
			}
		}
	})
}

// TestBackendsShareBandwidth checks that downloads from the owner and from another backend get fair
// shares of a bandwidth-limited router.
func TestBackendsShareBandwidth(t *testing.T) {
	runCluster(t, 1, 0, 0, func(t *testing.T, w *testCluster) {
		w.routers["f1"] = w.network.NewLimitedRouter(128 << 10)
		w.AddFrontend("f1", ct.OnRouter(w.routers["f1"]))
		for _, name := range []string{"w1", "w2"} {
			w.addSharingBackend(name, 1, false)
			ln := ct.Must(w.Backends[name].Host().Listen(9))
			go func() {
				for conn, err := ln.Accept(); err == nil; {
					_, err = conn.Write(make([]byte, 1<<16))
				}
			}()
		}
		w.awaitServing("w1 w2", 2*time.Second)
		var got [2]int64
		var downloads sync.WaitGroup
		for i, v := range []*onelease.Hosted{w.visitorPreferring("w1", "w2"), w.visitorPreferring("w2", "w1")} {
			downloads.Go(func() {
				conn := ct.Must(v.Host().DialPorts(t.Context(), w.Keys.Destination.Base32(), 0, 9))
				defer conn.Reset()
				conn.SetDeadline(time.Now().Add(20 * time.Second))
				got[i], _ = io.Copy(io.Discard, conn)
			})
		}
		downloads.Wait()
		t.Logf("bytes from the owner and the other backend: %v; drops %v", got, w.Backends["w1"].Status().Own.Drops)
		if smaller := min(got[0], got[1]); smaller < 500_000 || max(got[0], got[1]) > 2*smaller {
			t.Errorf("downloaded %v bytes, want at least 500000 each and within a factor of 2", got)
		}
	})
}

func TestBackendsInOneProcess(t *testing.T) {
	runCluster(t, 1, 0, 0, func(t *testing.T, w *testCluster) {
		w.routers["r"] = w.network.NewRouter()
		newBackend := func(name string) assembly.Backend { return assembly.Backend{Name: name, Service: pageAndEcho(name)} }
		spec := ct.Must(assembly.SpecOf(&onelease.Config{
			Keys: w.Keys, Dir: t.TempDir(), Logger: w.Log, Service: pageAndEcho("a"),
			Routers: []onelease.Router{{Name: "r", Own: &onelease.OwnRouter{Dial: w.routers["r"].Dial}}},
		}))
		spec.Backends = []assembly.Backend{newBackend("a"), newBackend("b")}
		node := ct.Must(assembly.Start(spec))
		t.Cleanup(func() { node.Close() })
		ct.Check(node.Ready(t.Context()))
		v := w.visitorPreferring("c", "a", "b")
		a, b := w.openEcho(v), w.openEcho(w.visitorPreferring("b", "a"))
		node.KillBackend("a")
		w.expectPage(v, "b", 10*time.Second)
		w.expectReset(a, 5*time.Second)
		w.expectEcho(b, 5*time.Second)
		ct.Check(errors.Join(node.AddBackend(newBackend("a")), node.AddBackend(newBackend("c"))))
		time.Sleep(time.Second)
		w.expectPage(v, "c", 10*time.Second)
		ct.Check(node.Backend("c").Drain(t.Context()))
		w.expectPage(v, "a", 10*time.Second)
	})
}
