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
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/testkit"
)

// defaultConf leaves i2pd's addresses and transports at their defaults.
const defaultConf = `netid = 99
bandwidth = 256
log = stdout
loglevel = info
reseed.threshold = 0
reseed.file = /nonexistent
reseed.urls =
reseed.yggurls =
upnp.enabled = false
httpproxy.enabled = false
socksproxy.enabled = false
`

// natHelpers is a set of SSU2 peers that provide peer tests and introductions for one router under
// test, in the roles that the SSU2 specification calls Bob and Charlie. The router under test is
// seeded only with the Bobs, so it does not know the Charlies.
type natHelpers struct {
	bobs          []*i2p.RouterInfo
	receivedInfos sync.Map // maps an i2p.Hash to the last *i2p.RouterInfo that a Bob received from that router
}

func newNATHelpers(t *testing.T) *natHelpers {
	p := &natHelpers{}
	for range 8 { // five Bobs run peer tests, and the oldest i2pd needs other Bobs as introducers
		var transport atomic.Pointer[ssu2.Transport]
		ping := func(peer i2p.Hash) {
			_ = transport.Load().SendConnected(peer, i2np.New(i2np.TypeDeliveryStatus, i2np.DeliveryStatus{At: time.Now()}.Body()))
		}
		bob := startBarePeer(t, newEndpoint(t), ssu2.Config{Learned: func(ri *i2p.RouterInfo) {
			p.receivedInfos.Store(ri.Hash(), ri)
			ping(ri.Hash())
		}})
		transport.Store(bob.Transport)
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

// A routerInfoSource returns the current RouterInfo of a router under test.
type routerInfoSource func() (*i2p.RouterInfo, error)

// startOnelease starts a Onelease router on h, seeded with the Bobs.
func (p *natHelpers) startOnelease(t *testing.T, h *natHost, program string, args ...string) routerInfoSource {
	dir := t.TempDir()
	hash := testkit.Must(router.Describe(router.Config{Dir: dir, Network: &router.Network{ID: networkID}})).Hash()
	runIn(t, h.Namespace, append([]string{program, "router", "--dir", dir, "--network", seed(t, t.TempDir(), p.bobs)}, args...)...)
	return func() (*i2p.RouterInfo, error) {
		if ri, ok := p.receivedInfos.Load(hash); ok {
			return ri.(*i2p.RouterInfo), nil
		}
		return nil, errors.New("the router has not connected to a Bob")
	}
}

// startI2PD starts the given version of i2pd on h, seeded with the Bobs.
func (p *natHelpers) startI2PD(t *testing.T, h *natHost, version string) routerInfoSource {
	dir := t.TempDir()
	seed(t, dir, p.bobs)
	router := runIn(t, h.Namespace, i2pd.BinaryOf(t, version), "--datadir="+dir, "--conf="+testkit.WriteFile(t, filepath.Join(dir, "i2pd.conf"), []byte(defaultConf), 0o600))
	t.Cleanup(func() { router.ReportCrashes(t) })
	return func() (*i2p.RouterInfo, error) {
		b, _ := os.ReadFile(filepath.Join(dir, "router.info"))
		return i2p.ParseRouterInfo(b)
	}
}

// await polls s until the encoded RouterInfo contains all the texts, and returns that RouterInfo.
func (s routerInfoSource) await(t *testing.T, what string, texts ...string) (ri *i2p.RouterInfo) {
	t.Helper()
	eventually(t, startTimeout, what, func() (err error) {
		if ri, err = s(); err == nil && slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(string(ri.Bytes()), text) }) {
			err = errors.New(describeRouterInfo(ri))
		}
		return err
	})
	return ri
}

// describeRouterInfo formats everything in a RouterInfo except the values of keys, addresses, times
// and the version.
func describeRouterInfo(ri *i2p.RouterInfo) string {
	formatOptions := func(m i2p.Mapping) (all []string) {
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
	text := fmt.Sprintf("certificate %x %v", ri.Identity.Bytes()[384:], formatOptions(ri.Options))
	for _, a := range ri.Addresses {
		text += fmt.Sprintf("; %s cost %d %v", a.Style, a.Cost, formatOptions(a.Options))
	}
	return text
}

// TestRouterInfoMatchesI2PD checks that an Onelease router and the i2pd that it imitates publish equivalent RouterInfos
// behind the same kinds of NAT. The peer tests and introducers that i2pd uses are Onelease's
// implementation.
func TestRouterInfoMatchesI2PD(t *testing.T) {
	i2pd.Require(t)
	t.Parallel()
	const imitated = "2.59"
	program := programs.Build(t, "cmd/onelease")
	var bobs []*i2p.RouterInfo
	newHelpers := func() *natHelpers {
		p := newNATHelpers(t)
		bobs = append(bobs, p.bobs...)
		return p
	}
	compare := func(got, want *i2p.RouterInfo) {
		if t.Log(describeRouterInfo(want)); describeRouterInfo(got) != describeRouterInfo(want) {
			t.Errorf("RouterInfo shape differs from i2pd's:\ngot:  %s\nwant: %s", describeRouterInfo(got), describeRouterInfo(want))
		}
	}
	forwardedHost := newNATHost(t).forwardPorts(t)
	reachableOnelease, reachableI2PD := newHelpers().startOnelease(t, forwardedHost, program, "--address", "auto"), newHelpers().startI2PD(t, newNATHost(t).forwardPorts(t), imitated)
	firewalledOnelease, firewalledImitated, firewalledOldest := newHelpers().startOnelease(t, newNATHost(t), program), newHelpers().startI2PD(t, newNATHost(t), imitated), newHelpers().startI2PD(t, newNATHost(t), i2pd.Oldest)

	compare(reachableOnelease.await(t, "Onelease is reachable", "\x02OR;"), reachableI2PD.await(t, "i2pd is reachable", "\x02OR;", "\x04host"))
	reachableOnelease.await(t, "Onelease publishes its new address", "\x02OR;", forwardedHost.setAddress(t, 3))
	compare(firewalledOnelease.await(t, "Onelease has introducers", "itag2"), firewalledImitated.await(t, "i2pd has introducers", "itag2"))

	alice := startBarePeer(t, newEndpoint(t), ssu2.Config{Find: func(_ context.Context, hash i2p.Hash) (*i2p.RouterInfo, error) {
		if i := slices.IndexFunc(bobs, func(ri *i2p.RouterInfo) bool { return ri.Hash() == hash }); i >= 0 {
			return bobs[i], nil
		}
		return nil, router.ErrUnknownRouter
	}})
	for name, s := range map[string]routerInfoSource{"Onelease": firewalledOnelease, "the imitated i2pd": firewalledImitated, "the oldest i2pd": firewalledOldest} {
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
