// Visitors is a load generator for a private network: thousands of Destinations that share the tunnels of one router.
//
// Each has its own keys and encrypted session, and publishes no LeaseSet. Like i2pd's HTTP proxy, it sends its request in
// the SYN, repeats that after 9 s, and acks several times per round trip. Its distance, speed, losses and pauses are drawn from
// the public profile. Each line of the standard input is a burst, and each line of the output its pages.
package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"flag"
	"fmt"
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
	"github.com/onelease/onelease/i2p/payload"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/i2p/router/tunnel"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/internal/protocol/netprofile"
)

const (
	resendDelay = 9 * time.Second
	ackDelay    = 100 * time.Millisecond
	// numbersPerSite lets each site have other Destinations on the same paths. bench.py has it too.
	numbersPerSite = 1_000_000
)

// A burst is a list of requests, which start at a fixed rate whether or not earlier ones have been answered.
type burst struct {
	Site        string
	Requests    [][2]int // the visitor's number, and the page's size
	PerSecond   float64
	Patience    float64
	PostQuantum bool // for visitors that do not exist yet
}

// A page is the outcome of a request. Times are in seconds.
type page struct {
	Size  int
	Start float64
	Took  float64
	Error string
}

type crowd struct {
	pool     *router.Pool
	profile  netprofile.Profile
	site     atomic.Pointer[i2p.LeaseSet2]
	visitors map[int]*visitor

	mu     sync.RWMutex
	active []*visitor // those with a request, or one that has just ended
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
	c.pool = r.NewPool(router.PoolConfig{InboundLength: 1, OutboundLength: 1, Inbound: 8, Outbound: 8, Receive: c.receive})
	for in, out := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout); in.More(); {
		var b burst
		must(0, in.Decode(&b))
		must(0, out.Encode(c.run(b)))
	}
}

func (c *crowd) run(b burst) []page {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	hash := must(i2p.ParseBase32(b.Site))
	site, err := c.pool.FindLeaseSet(ctx, hash)
	if err != nil {
		return slices.Repeat([]page{{Error: "no LeaseSet"}}, len(b.Requests))
	}
	c.site.Store(site)
	for _, request := range b.Requests {
		if c.visitors[request[0]] == nil {
			c.visitors[request[0]] = c.newVisitor(request[0], b.PostQuantum)
		}
	}

	pages, begun := make([]page, len(b.Requests)), time.Now()
	var running sync.WaitGroup
	for i, request := range b.Requests {
		time.Sleep(time.Until(begun.Add(seconds(float64(i) / b.PerSecond))))
		running.Go(func() {
			pages[i] = page{Size: request[1], Start: time.Since(begun).Seconds()}
			c.visitors[request[0]].get(hash, &pages[i], seconds(b.Patience))
		})
	}
	running.Wait()
	return pages
}

// newVisitor returns a visitor whose path depends only on its number, less any multiple of numbersPerSite.
func (c *crowd) newVisitor(number int, postQuantum bool) *visitor {
	types := []i2p.CryptoType{i2p.CryptoMLKEM768, i2p.CryptoX25519}
	if !postQuantum {
		types = types[1:]
	}
	v := &visitor{crowd: c, keys: must(i2p.GenerateKeys()), sessions: must(ratchet.New(ratchet.Config{Types: types}))}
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

// renewLeaseSet signs a LeaseSet if the visitor has none with three of the pool's current tunnels.
func (v *visitor) renewLeaseSet() {
	v.leaseMu.Lock()
	defer v.leaseMu.Unlock()
	now := time.Now()
	current := slices.DeleteFunc(v.pool.Leases(), func(l i2p.Lease) bool { return l.End.Sub(now) < time.Minute })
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
	p.ResendDelay = byte(resendDelay.Seconds())
	data := p.AppendTo(nil)
	if p.Flags&(streaming.FlagSync|streaming.FlagClose|streaming.FlagReset) != 0 {
		data = must(p.AppendSigned(nil, &v.origin))
	}
	_ = v.endpoint.Deliver(site, payload.Payload{Protocol: 6, ToPort: 80, Data: data}) // like a loss
	v.endpoint.ExpectSilence(site)
}

// get requests a page, and returns when it is complete. The stream is closed in the background.
func (v *visitor) get(site i2p.Hash, result *page, patience time.Duration) {
	v.renewLeaseSet()
	v.mu.Lock()
	v.active = append(v.active, v)
	v.mu.Unlock()
	done := make(chan page, 1)
	go func() {
		v.stream(site, *result, patience, done)
		time.Sleep(2 * time.Second)
		v.mu.Lock()
		defer v.mu.Unlock()
		i := slices.Index(v.active, v)
		v.active = slices.Concat(v.active[:i], v.active[i+1:])
	}()
	*result = <-done
}

func (v *visitor) stream(site i2p.Hash, result page, patience time.Duration, done chan<- page) {
	id, packets, begun := rand.Uint32()|1, make(chan streaming.Packet, 256), time.Now()
	v.streams.Store(id, packets)
	defer v.streams.Delete(id)
	finish := func(problem string) {
		if done != nil {
			result.Took, result.Error = time.Since(begun).Seconds(), problem
			done <- result
			done = nil
		}
	}
	syn := streaming.Packet{
		ReceiveID: id, NACKs: site[:], MaxSize: 1812, Flags: streaming.FlagSync | streaming.FlagFrom | streaming.FlagMaxSize | streaming.FlagNoAck,
		Payload: fmt.Appendf(nil, "GET /%d HTTP/1.1\r\nHost: %s\r\nConnection: close\r\n\r\n", result.Size, site.Base32()),
	}
	v.send(site, syn)

	ack, received, next := streaming.Packet{ReceiveID: id}, map[uint32]streaming.Packet{}, uint32(0)
	var response []byte
	var ackDue <-chan time.Time
	resend, timeout := time.Tick(resendDelay), time.After(patience)
	for {
		select {
		case <-resend:
			if ack.SendID == 0 {
				v.send(site, syn)
			}
		case <-timeout:
			finish("timeout")
			v.send(site, streaming.Packet{SendID: ack.SendID, ReceiveID: id, Flags: streaming.FlagReset})
			return
		case <-ackDue:
			ackDue, ack.NACKs = nil, nil
			for n := next; n < ack.AckThrough && ack.NACKCount() < streaming.MaxNACKs; n++ {
				if _, ok := received[n]; !ok {
					ack.NACKs = binary.BigEndian.AppendUint32(ack.NACKs, n)
				}
			}
			v.send(site, ack)
		case p := <-packets:
			if p.Flags&streaming.FlagReset != 0 {
				finish("reset")
				return
			}
			if p.Seq == 0 && p.Flags&streaming.FlagSync == 0 {
				continue
			}
			received[p.Seq], ack.SendID, ack.AckThrough = p, p.ReceiveID, max(ack.AckThrough, p.Seq)
			if ackDue == nil {
				ackDue = time.After(ackDelay)
			}
			for p, ok := received[next]; ok; p, ok = received[next] {
				response, next = append(response, p.Payload...), next+1
				if head, body, ok := bytes.Cut(response, []byte("\r\n\r\n")); ok && !bytes.HasPrefix(head, []byte("HTTP/1.1 200")) {
					finish(fmt.Sprintf("%.12s", head))
				} else if ok && len(body) >= result.Size {
					finish("")
				}
				if p.Flags&streaming.FlagClose != 0 {
					finish("closed early")
					v.send(site, streaming.Packet{SendID: ack.SendID, ReceiveID: id, Seq: 1, AckThrough: p.Seq, Flags: streaming.FlagClose})
					return
				}
			}
		}
	}
}
