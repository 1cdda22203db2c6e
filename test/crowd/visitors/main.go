// Visitors is a load generator for a private network: thousands of Destinations that share the tunnels of one router.
//
// Each has its own keys and encrypted session, and publishes no LeaseSet. Like i2pd's HTTP proxy, it sends its request in
// the SYN, repeats that after 9 s, and acks several times per round trip. Its distance, speed, losses and pauses are drawn from
// the public profile. Like a browser, it fetches a page's HTML first, and then the other files on six streams.
//
// Each line of the standard input is a burst, and each line of the output its pages.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"log"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/netprofile"
	"github.com/onelease/onelease/i2p/payload"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/i2p/router/tunnel"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/internal/retry"
)

const (
	resendDelay = 9 * time.Second
	// lookupInterval is how often the site's LeaseSet is looked up for the visitors that need it next.
	lookupInterval = 2 * time.Second
	lookupTimeout  = 20 * time.Second
	// numbersPerSite lets each site have other Destinations on the same paths. bench.py has it too.
	numbersPerSite = 1_000_000
)

// A burst is a list of requests, which start at a fixed rate whether or not earlier ones have been answered.
type burst struct {
	Site        string
	Requests    []request
	PerSecond   float64
	Patience    float64 // seconds for a whole page
	PostQuantum bool    // for visitors that do not exist yet
}

// A request is one visitor's wish for a page.
type request struct {
	Visitor int
	Sizes   []int // of the page's files; the first is the HTML
}

// A page is the outcome of a request. Times are in seconds.
type page struct {
	Start  float64
	Took   float64
	Errors []string // for each file that was requested; empty if it has arrived
}

type crowd struct {
	pool     *router.Pool
	profile  netprofile.Profile
	site     atomic.Pointer[i2p.LeaseSet2]
	visitors map[int]*visitor

	mu     sync.RWMutex
	active []*visitor // once for each stream that is open, or has just ended
}

type visitor struct {
	*crowd
	distance distance
	origin   datagram.Origin
	keys     *i2p.Keys
	sessions *ratchet.Sessions
	endpoint *endpoint.Endpoint
	link     *endpoint.Link
	streams  sync.Map // chan streaming.Packet by stream ID

	leaseMu   sync.Mutex
	leases    []i2p.Lease
	published time.Time
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func seconds(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }

func main() {
	dir := flag.String("dir", "", "the router's directory")
	netDB := flag.String("netdb", "", "a folder with the RouterInfos of private network 99")
	address := flag.String("address", "", "the router's ip:port")
	spread := flag.Float64("spread", 1, "factor for the spread of the public profile's round trips")
	flag.Parse()
	r := must(router.Start(context.Background(), router.Config{
		Dir: *dir, Network: &router.Network{ID: 99, Routers: []string{*netDB}}, Bandwidth: 1 << 30, Share: -1,
		Addresses: []netip.AddrPort{netip.MustParseAddrPort(*address)},
	}))
	c := &crowd{profile: netprofile.Public().ScaleSpread(*spread), visitors: map[int]*visitor{}}
	c.pool = r.NewPool(tunnel.PoolConfig{InboundLength: 1, OutboundLength: 1, Inbound: 8, Outbound: 8, Receive: c.receive})
	for in, out := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout); in.More(); {
		var b burst
		must(0, in.Decode(&b))
		must(0, out.Encode(c.run(b)))
	}
}

func (c *crowd) run(b burst) []page {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	hash := must(i2p.ParseBase32(b.Site))
	if err := c.lookUp(ctx, hash); err != nil {
		return slices.Repeat([]page{{Errors: []string{"no LeaseSet"}}}, len(b.Requests))
	}
	go c.followLeaseSet(ctx, hash)
	for _, r := range b.Requests {
		if c.visitors[r.Visitor] == nil {
			c.visitors[r.Visitor] = c.newVisitor(r.Visitor, b.PostQuantum)
		}
	}

	pages, begun := make([]page, len(b.Requests)), time.Now()
	var running sync.WaitGroup
	for i, r := range b.Requests {
		time.Sleep(time.Until(begun.Add(seconds(float64(i) / b.PerSecond))))
		running.Go(func() {
			start := time.Now()
			problems := c.visitors[r.Visitor].loadPage(hash, r.Sizes, start.Add(seconds(b.Patience)))
			pages[i] = page{Start: start.Sub(begun).Seconds(), Took: time.Since(start).Seconds(), Errors: problems}
		})
	}
	running.Wait()
	return pages
}

func (c *crowd) lookUp(ctx context.Context, hash i2p.Hash) error {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	site, err := c.pool.FindLeaseSet(ctx, hash)
	if err == nil {
		c.site.Store(site)
	}
	return err
}

// followLeaseSet lets new visitors find what the netDB holds now. With classic multihoming, that decides
// which machine serves them.
func (c *crowd) followLeaseSet(ctx context.Context, hash i2p.Hash) {
	for retry.Sleep(ctx, lookupInterval) {
		_ = c.lookUp(ctx, hash) // the previous LeaseSet stays in use
	}
}

// newVisitor returns a visitor whose path depends only on its number, less any multiple of numbersPerSite.
func (c *crowd) newVisitor(number int, postQuantum bool) *visitor {
	types := []i2p.CryptoType{i2p.CryptoMLKEM768, i2p.CryptoX25519}
	if !postQuantum {
		types = types[1:]
	}
	v := &visitor{crowd: c, keys: must(i2p.GenerateKeys()), sessions: must(ratchet.New(ratchet.Config{Types: types, RefuseEarlyKeys: true}))}
	v.distance.path = c.profile.NewPath(uint64(number%numbersPerSite), time.Now())
	v.origin = datagram.Origin{Destination: v.keys.Destination, Signer: v.keys}
	v.endpoint = endpoint.New(endpoint.Config{Sessions: v.sessions, Log: slog.New(slog.DiscardHandler)})
	v.endpoint.Attach(v)
	v.link = v.endpoint.Connect("shared", v)
	return v
}

// Send and FindLeaseSet implement endpoint.Router.
func (v *visitor) Send(to i2p.Lease, flow uint64, garlic []byte) error {
	garlic = bytes.Clone(garlic)
	v.distance.send(len(garlic), func() {
		if out := v.pool.Outbound(flow, to.Gateway); out != nil {
			_ = out.SendGarlic(to, garlic) // like a loss
		}
	})
	return nil
}

func (c *crowd) FindLeaseSet(_ context.Context, hash i2p.Hash) (*i2p.LeaseSet2, error) {
	if site := c.site.Load(); site.Destination.Hash() == hash {
		return site, nil
	}
	return nil, i2p.ErrNotFound
}

// receive passes a message to the visitor whose session expects it.
func (c *crowd) receive(_ *tunnel.Inbound, m i2np.Message) {
	garlic, err := i2np.Sealed(m.Body)
	if m.Type != i2np.TypeGarlic || err != nil {
		return
	}
	c.mu.RLock()
	active := c.active
	c.mu.RUnlock()
	for _, v := range slices.Backward(active) {
		if v.sessions.Expects(garlic) {
			if v.distance.admit(len(garlic)) {
				v.link.Receive(garlic)
			}
			return
		}
	}
}

// Receive, Active and Moved implement endpoint.User.
func (v *visitor) Receive(in endpoint.Packet) {
	var p streaming.Packet
	if p.Parse(bytes.Clone(in.Data)) != nil {
		return
	}
	v.distance.onArrival(func() {
		if packets, ok := v.streams.Load(p.SendID); ok {
			select {
			case packets.(chan streaming.Packet) <- p:
			default:
			}
		}
	})
}

func (*visitor) Active(i2p.Hash) bool      { return false }
func (*visitor) Moved(i2p.Hash, time.Time) {}

// renewLeaseSet signs a LeaseSet if the visitor has none with three of the pool's current tunnels. The pool replaces
// them all at about the same time, and only in their last half minute, so even those must be listed.
func (v *visitor) renewLeaseSet() {
	v.leaseMu.Lock()
	defer v.leaseMu.Unlock()
	now := time.Now()
	current := v.pool.Leases()
	gone := func(l i2p.Lease) bool { return !slices.ContainsFunc(current, l.SameTunnel) }
	isCurrent := len(v.leases) > 0 && !slices.ContainsFunc(v.leases, gone)
	if isCurrent || len(current) == 0 || now.Sub(v.published) < 2*time.Second {
		return
	}
	rand.Shuffle(len(current), func(i, j int) { current[i], current[j] = current[j], current[i] })
	v.leases, v.published = current[:min(3, len(current))], now
	own := i2p.LeaseSet2{
		Destination: v.keys.Destination, Published: now, Expires: endpoint.Expiry(now, v.leases),
		Keys: v.endpoint.Keys(), Leases: v.leases, Flags: i2p.FlagUnpublished,
	}
	must(0, v.endpoint.SetLeaseSet(must(own.Sign(v.keys))))
}

func (v *visitor) send(site i2p.Hash, p streaming.Packet) {
	v.renewLeaseSet()
	p.ResendDelay = byte(resendDelay.Seconds())
	data := p.AppendTo(nil)
	if p.Flags&(streaming.FlagSync|streaming.FlagClose|streaming.FlagReset) != 0 {
		data = must(p.AppendSigned(nil, &v.origin))
	}
	_ = v.endpoint.Deliver(site, payload.Payload{Protocol: 6, ToPort: 80, Data: data}) // like a loss
	v.endpoint.ExpectSilence(site)
}
