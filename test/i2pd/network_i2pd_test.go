package i2pd

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/i2pd/samclient"
	"github.com/onelease/onelease/test/testkit"
)

// TestNetwork tests the harness itself. The subtests share one network, because starting it takes
// most of the time.
func TestNetwork(t *testing.T) {
	n := Start(t, Config{Killable: []int{10, 11}})
	t.Logf("resident: %d KiB in all", residentKiB(t, n))
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	var a, b *samclient.Remote
	var open errgroup.Group
	open.Go(func() (err error) { a, err = n.Router(7).OpenRemote(ctx); return err })
	open.Go(func() (err error) { b, err = n.Router(8).OpenRemote(ctx); return err })
	if err := open.Wait(); err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	defer b.Close()
	t.Run("SAM clients exchange datagrams", func(t *testing.T) {
		exchange(ctx, t, a, b)
		exchange(ctx, t, b, a)
	})
	t.Run("netDB", func(t *testing.T) { checkNetDB(ctx, t, n, a.Hash()) })
	t.Run("stop and continue", func(t *testing.T) { checkStop(ctx, t, n.Router(11)) })
	t.Run("kill and restart", func(t *testing.T) { checkRestart(ctx, t, n.Router(10)) })
}

// exchange sends datagrams from one client to the other until one arrives, and checks it.
func exchange(ctx context.Context, t *testing.T, from, to *samclient.Remote) {
	t.Helper()
	payload := bytes.Repeat([]byte("datagram "), 100)
	resend := time.NewTicker(time.Second)
	defer resend.Stop()
	for {
		if err := from.Send(to.Destination(), payload); err != nil {
			t.Fatal(err)
		}
		select {
		case d := <-to.Datagrams():
			if d.From != from.Destination() || !bytes.Equal(d.Payload, payload) {
				t.Fatalf("received %d bytes from %.20s, want the payload from the sender", len(d.Payload), d.From)
			}
			return
		case <-resend.C:
		case <-ctx.Done():
			t.Fatal(context.Cause(ctx))
		}
	}
}

// checkNetDB checks that the LeaseSets at the floodfills are plausible: their leases expire in the
// near future, and their gateways are routers of this network.
func checkNetDB(ctx context.Context, t *testing.T, n *Network, hash [32]byte) {
	gateways := make(map[[32]byte]bool)
	for _, r := range n.Routers() {
		gateways[r.Hash()] = true
	}
	held := n.LookupLeaseSet(ctx, hash)
	if len(held) == 0 {
		t.Fatal("no floodfill holds the LeaseSet of an open session")
	}
	for i, ls := range held {
		if ls.Hash != hash || ls.StoreType != 3 || !ls.Valid || len(ls.Leases) == 0 {
			t.Errorf("router %d holds %+v, want a valid LeaseSet2 with leases for the session's hash", i, ls)
		}
		for _, lease := range ls.Leases {
			left := time.Until(lease.End)
			if !gateways[lease.Gateway] || lease.TunnelID == 0 || left < 5*time.Minute || left > 12*time.Minute {
				t.Errorf("router %d holds lease %+v with %v left, want a known gateway, a tunnel ID, and 5m to 12m left", i, lease, left)
			}
		}
	}
}

func checkStop(ctx context.Context, t *testing.T, r *Router) {
	if err := r.Stop(); err != nil {
		t.Fatal(err)
	}
	// The signal takes effect only when one of the router's threads is next scheduled.
	for deadline := time.Now().Add(10 * time.Second); ; time.Sleep(100 * time.Millisecond) {
		short, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
		_, err := r.LeaseSets(short)
		if cancel(); err != nil {
			break
		}
		if time.Now().After(deadline) {
			t.Error("router still responds 10s after Stop")
			break
		}
	}
	if err := r.Continue(); err != nil {
		t.Fatal(err)
	}
	if _, err := r.LeaseSets(ctx); err != nil {
		t.Error(err)
	}
}

func checkRestart(ctx context.Context, t *testing.T, r *Router) {
	hash, pid := r.Hash(), r.Pid()
	r.Kill()
	if err := r.Crash(); err != nil {
		t.Errorf("Crash after Kill = %v, want nil", err)
	}
	if err := checkDialable(ctx, r.I2CPAddr()); err == nil {
		t.Error("router still accepts I2CP connections after Kill")
	}
	begin := time.Now()
	if err := r.Restart(ctx); err != nil {
		t.Fatal(err)
	}
	t.Logf("ready again after %.1f s", time.Since(begin).Seconds())
	info, err := r.RouterInfo()
	if err != nil {
		t.Fatal(err)
	}
	if now, err := identHash(info); err != nil || now != hash || r.Pid() == pid {
		t.Errorf("after Restart: hash %x (was %x), pid %d (was %d), error %v; want the same hash and a new pid", now, hash, r.Pid(), pid, err)
	}
}

// residentKiB adds up the resident memory of all routers.
func residentKiB(t *testing.T, n *Network) (sum int) {
	t.Helper()
	for _, r := range n.Routers() {
		text, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(r.Pid()), "statm"))
		if err != nil {
			t.Fatal(err)
		}
		pages, err := strconv.Atoi(strings.Fields(string(text))[1])
		if err != nil {
			t.Fatal(err)
		}
		sum += pages * os.Getpagesize() / 1024
	}
	return sum
}

// TestVisitorsPublishOnlyIfAsked checks the two kinds of visitor that tests use instead of a browser, with a version
// that inverts i2cp.dontPublishLeaseSet. A published visitor would hide that a site cannot reach idle ones.
func TestVisitorsPublishOnlyIfAsked(t *testing.T) {
	proxy := []string{"--httpproxy.enabled=1", "--httpproxy.port=4497", "--httpproxy.keys=proxy.dat", "--httpproxy.inbound.length=1", "--httpproxy.outbound.length=1"}
	n := Start(t, Config{Version: Newest, Routers: 8, Floodfills: 5, Args: map[int][]string{7: proxy}})
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	hidden := testkit.Must(n.Router(7).OpenStreams(ctx, StreamOptions{Unpublished: true}))
	defer hidden.Close()
	published := testkit.Must(n.Router(7).OpenStreams(ctx, StreamOptions{})) // the older sessions have had as much time
	defer published.Close()

	if stored := n.LookupLeaseSet(ctx, hidden.Hash()); len(stored) > 0 {
		t.Errorf("%d floodfills have the LeaseSet of an unpublished session, want none", len(stored))
	}
	proxyHash := testkit.Must(i2p.ParseKeys(testkit.Must(os.ReadFile(filepath.Join(n.Router(7).Dir(), "proxy.dat"))))).Destination.Hash()
	if stored := n.LookupLeaseSet(ctx, proxyHash); len(stored) > 0 {
		t.Errorf("%d floodfills have the LeaseSet of an HTTP proxy, want none", len(stored))
	}
}
