//go:build linux

package transports

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/i2p/router/ssu2"
	"github.com/onelease/onelease/internal/lib/retry"
	"github.com/onelease/onelease/internal/testkit"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/programs"
)

// defaultConf leaves i2pd's addresses and transports at their defaults.
const defaultConf = `netid = 99
bandwidth = 256
log = stdout
loglevel = info
reseed.threshold = 0
reseed.urls =
reseed.yggurls =
upnp.enabled = false
httpproxy.enabled = false
socksproxy.enabled = false
`

// A panel provides peer tests and introductions for one router, in the SSU2 roles of Bob and
// Charlie. That router knows only the Bobs, so that the Charlies are unknown to it.
type panel struct {
	bobs []*i2p.RouterInfo
	seen sync.Map // i2p.Hash to the last *i2p.RouterInfo that a Bob received
}

func newPanel(t *testing.T) *panel {
	p := &panel{}
	for range 8 { // five run peer tests, and the oldest i2pd needs different ones as introducers
		var self atomic.Pointer[ssu2.Transport]
		ping := func(peer i2p.Hash) {
			_ = self.Load().SendConnected(peer, i2np.New(i2np.TypeDeliveryStatus, i2np.DeliveryStatus{At: time.Now()}.Body()))
		}
		bob := startBarePeer(t, newEndpoint(t), ssu2.Config{Learned: func(ri *i2p.RouterInfo) {
			p.seen.Store(ri.Hash(), ri)
			ping(ri.Hash())
		}})
		self.Store(bob.Transport)
		testkit.Check(t, bob.Connect(t.Context(), startBarePeer(t, newEndpoint(t), ssu2.Config{}).info))
		p.bobs = append(p.bobs, bob.info)
		go func() { // without messages, sessions expire and routers consider themselves offline
			for retry.Sleep(t.Context(), 5*time.Second) {
				for _, peer := range bob.Peers() {
					ping(peer.Router)
				}
			}
		}()
	}
	return p
}

// A subject returns the current RouterInfo of a router.
type subject func() (*i2p.RouterInfo, error)

func (p *panel) startOurs(t *testing.T, h *home, program string, args ...string) subject {
	dir := t.TempDir()
	hash := testkit.Must(router.Describe(router.Config{Dir: dir, Network: &router.Network{ID: networkID}})).Hash()
	runIn(t, h.Namespace, append([]string{program, "router", "--dir", dir, "--network", seed(t, t.TempDir(), p.bobs)}, args...)...)
	return func() (*i2p.RouterInfo, error) {
		if ri, ok := p.seen.Load(hash); ok {
			return ri.(*i2p.RouterInfo), nil
		}
		return nil, errors.New("the router has not connected to a Bob")
	}
}

func (p *panel) startStock(t *testing.T, h *home, version string) subject {
	dir := t.TempDir()
	seed(t, dir, p.bobs)
	runIn(t, h.Namespace, i2pd.BinaryOf(t, version), "--datadir="+dir, "--conf="+testkit.WriteFile(t, filepath.Join(dir, "i2pd.conf"), []byte(defaultConf), 0o600))
	return func() (*i2p.RouterInfo, error) {
		b, _ := os.ReadFile(filepath.Join(dir, "router.info"))
		return i2p.ParseRouterInfo(b)
	}
}

// await returns the first RouterInfo that contains all the texts.
func (s subject) await(t *testing.T, what string, texts ...string) (ri *i2p.RouterInfo) {
	t.Helper()
	eventually(t, startTimeout, what, func() (err error) {
		if ri, err = s(); err == nil && slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(string(ri.Bytes()), text) }) {
			err = errors.New(shape(ri))
		}
		return err
	})
	return ri
}

// shape describes everything in a RouterInfo except keys, addresses, times and the version.
func shape(ri *i2p.RouterInfo) string {
	options := func(m i2p.Mapping) (all []string) {
		for _, name := range slices.Sorted(maps.Keys(m)) {
			switch strings.TrimRight(name, "012") {
			case "host", "port", "itag":
				all = append(all, name)
			case "s", "i", "ih", "iexp", "router.version":
				all = append(all, fmt.Sprintf("%s(%d)", name, len(m[name])))
			default:
				all = append(all, name+"="+m[name])
			}
		}
		return all
	}
	text := fmt.Sprintf("certificate %x %v", ri.Identity.Bytes()[384:], options(ri.Options))
	for _, a := range ri.Addresses {
		text += fmt.Sprintf("; %s cost %d %v", a.Style, a.Cost, options(a.Options))
	}
	return text
}

// TestRouterInfoMatchesI2PD checks that an Onelease router and i2pd arrive at equivalent
// RouterInfos behind the same kinds of NAT. i2pd relies on Onelease's peer tests and introducers
// for that.
func TestRouterInfoMatchesI2PD(t *testing.T) {
	i2pd.Require(t)
	t.Parallel()
	program := programs.Build(t, "cmd/onelease")
	var bobs []*i2p.RouterInfo
	panel := func() *panel {
		p := newPanel(t)
		bobs = append(bobs, p.bobs...)
		return p
	}
	compare := func(ours, stock *i2p.RouterInfo) {
		if t.Log(shape(stock)); shape(ours) != shape(stock) {
			t.Errorf("RouterInfo shape differs from i2pd's:\ngot:  %s\nwant: %s", shape(ours), shape(stock))
		}
	}
	moving := newHome(t).forwardPorts(t)
	auto, reachable := panel().startOurs(t, moving, program, "--address", "auto"), panel().startStock(t, newHome(t).forwardPorts(t), i2pd.Newest)
	ours, newest, oldest := panel().startOurs(t, newHome(t), program), panel().startStock(t, newHome(t), i2pd.Newest), panel().startStock(t, newHome(t), i2pd.Oldest)

	compare(auto.await(t, "Onelease is reachable", "\x02OR;"), reachable.await(t, "i2pd is reachable", "\x02OR;", "\x04host"))
	auto.await(t, "Onelease publishes its new address", "\x02OR;", moving.setAddress(t, 3))
	compare(ours.await(t, "Onelease has introducers", "itag2"), newest.await(t, "i2pd has introducers", "itag2"))

	alice := startBarePeer(t, newEndpoint(t), ssu2.Config{Find: func(_ context.Context, hash i2p.Hash) (*i2p.RouterInfo, error) {
		if i := slices.IndexFunc(bobs, func(ri *i2p.RouterInfo) bool { return ri.Hash() == hash }); i >= 0 {
			return bobs[i], nil
		}
		return nil, router.ErrUnknownRouter
	}})
	for name, s := range map[string]subject{"Onelease": ours, "the newest i2pd": newest, "the oldest i2pd": oldest} {
		eventually(t, startTimeout, "a connection to "+name+" through an introducer", func() error {
			ri, err := s()
			if err != nil {
				return err
			}
			return alice.Connect(t.Context(), ri)
		})
	}
	if n := alice.Counters().Introduced; n != 3 {
		t.Errorf("%d introductions, want 3", n)
	}
}
