package simulated

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/netsim"
)

func TestKeysFollowTheSeed(t *testing.T) {
	keysOf := func(seed uint64) (hashes [2]i2p.Hash) {
		simulate(t, netsim.Config{Seed: seed, Routers: 10, Floodfills: 5}, func(_ *testing.T, n *netsim.Network) {
			for i := range hashes {
				site := n.NewSite()
				site.NewVisitor()
				hashes[i] = site.Keys.Destination.Hash()
			}
		})
		return hashes
	}
	first, again, other := keysOf(1), keysOf(1), keysOf(2)
	if first != again || first[0] == first[1] || first[0] == other[0] {
		t.Errorf("sites of seed 1 = %v and %v, of seed 2 = %v; want the same ones only for the same seed", first, again, other)
	}
}

// A failedTest looks failed to the network, and records what that logs.
type failedTest struct {
	testing.TB
	log strings.Builder
}

func (*failedTest) Failed() bool { return true }

func (t *failedTest) Logf(format string, args ...any) { fmt.Fprintf(&t.log, format, args...) }

// TestFailureExplainsItself stops the gateways of a resting visitor's leases. The visitor must name them, and
// the log of the failed test must show the messages that they have dropped.
func TestFailureExplainsItself(t *testing.T) {
	var failed failedTest
	var wantLines []string
	simulate(t, netsim.Config{Routers: 1, Floodfills: 1}, func(t *testing.T, _ *netsim.Network) {
		failed.TB = t
		n := netsim.New(&failed, reliableNetwork)
		_, site := startSite(t, n, n.NewMachineBehindEdge(false))
		v := site.NewVisitor()
		if _, ok := v.Page(time.Minute); !ok {
			t.Fatalf("no first page: %s", v.Explain())
		}
		v.Rest()
		ls := v.LeaseSet()
		if got := strings.Count(v.Explain(), "reaches machine1"); got != len(ls.Leases) {
			t.Errorf("%s\nwant all %d leases to work", v.Explain(), len(ls.Leases))
		}

		for _, lease := range ls.Leases {
			n.SetStopped(lease.Gateway, true)
		}
		if _, ok := v.Page(3 * time.Second); ok {
			t.Fatal("a page arrived through a stopped gateway")
		}
		for _, lease := range ls.Leases {
			want := fmt.Sprintf("%v/%d until %s: hop 1 (%[1]v) is stopped", lease.Gateway, lease.Tunnel, lease.End.UTC().Format(time.TimeOnly))
			if !strings.Contains(v.Explain(), want) {
				t.Errorf("%s\nwant %q", v.Explain(), want)
			}
		}
		key := site.Keys.Destination.Hash()
		wantLines = []string{
			fmt.Sprint("msg=store key=", key), fmt.Sprint("msg=lookup key=", key), fmt.Sprint(`msg="visitor's lookup" key=`, key),
			`msg="message dropped" reason="recipient is not running"`, `msg="edge connected"`,
		}
	})

	path, ok := strings.CutPrefix(failed.log.String(), "kept ")
	if !ok {
		t.Fatalf("the failed test logged %q, want the path of its log", &failed.log)
	}
	defer os.RemoveAll(filepath.Dir(path))
	log := string(testkit.Must(os.ReadFile(path)))
	for _, want := range wantLines {
		if !strings.Contains(log, want) {
			t.Errorf("the log has no line with %s", want)
		}
	}
}
