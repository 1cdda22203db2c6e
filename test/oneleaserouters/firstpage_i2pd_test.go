package oneleaserouters

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/javai2p"
	"github.com/onelease/onelease/test/testkit"
)

const (
	firstPageSize = 33_000 // fits into the first window
	// Only a message with three or more packets is larger than severalPackets. i2pd drops a stream whose
	// first two are lost, whether or not they share a message.
	severalPackets = 6000
	fullBatch      = 14_000
)

// A slowRouter delays each message by a second, so that a whole page leaves before the visitor's answer.
type slowRouter struct {
	endpoint.Router
	delayed chan func()

	mu    sync.Mutex
	loses func(size int) bool
	sizes []int
}

func (r *slowRouter) Send(to i2p.Lease, flow uint64, garlic []byte) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sizes = append(r.sizes, len(garlic))
	if r.loses(len(garlic)) {
		return nil
	}
	due, copied := time.Now().Add(time.Second), bytes.Clone(garlic)
	r.delayed <- func() {
		time.Sleep(time.Until(due))
		r.Router.Send(to, flow, copied)
	}
	return nil
}

func (r *slowRouter) run(ctx context.Context) {
	for {
		select {
		case send := <-r.delayed:
			send()
		case <-ctx.Done():
			return
		}
	}
}

func (r *slowRouter) hasSent() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.sizes) > 0
}

// stop loses all further messages, and returns the sizes of the earlier ones.
func (r *slowRouter) stop() (sizes []int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.loses = func(int) bool { return true }
	return slices.Clone(r.sizes)
}

// losesRetransmissions lets through only the messages up to the page's last packet.
func losesRetransmissions() func(int) bool {
	sent := 0
	return func(size int) bool {
		sent += size
		return sent > firstPageSize*13/10
	}
}

func losesAllBatches(size int) bool { return size > severalPackets }

func losesFirstFullBatch() func(int) bool {
	lost := false
	return func(size int) bool {
		isFirst := !lost && size > fullBatch
		lost = lost || isFirst
		return isFirst
	}
}

// proxies are four HTTP proxies of one i2pd, each with its own Destination. Unlike its SAM bridge, they put
// the request into the first packet.
type proxies struct {
	port       int // of the next unused one
	encryption string
}

func (p *proxies) args(t *testing.T) []string {
	const tunnel = "[proxy%d]\ntype = httpproxy\nport = %[1]d\nkeys = transient-%[1]d\ni2cp.leaseSetEncType = %s\n" +
		"inbound.length = 1\noutbound.length = 1\ninbound.quantity = 2\noutbound.quantity = 2\n"
	var conf strings.Builder
	for i := range 4 {
		fmt.Fprintf(&conf, tunnel, p.port+i, p.encryption)
	}
	return []string{"--tunconf=" + testkit.TempFile(t, "tunnels.conf", conf.String(), 0o644)}
}

func (p *proxies) next(*testing.T) *http.Client {
	client := behindProxy(strconv.Itoa(p.port), "").client
	p.port++
	return client
}

// TestFirstPages checks that each stock router reads several packets from one reply to its handshake, and
// gets its page if those replies are lost.
func TestFirstPages(t *testing.T) {
	oldest, middle, newest, postQuantum := proxies{4500, "4"}, proxies{4510, "4"}, proxies{4520, "4"}, proxies{4530, "6"}
	w := newWorld(t, i2pd.Config{
		Version: i2pd.Newest, Routers: 9, Floodfills: 5, Versions: map[int]string{5: i2pd.Oldest, 6: "2.56"},
		Args: map[int][]string{5: oldest.args(t), 6: middle.args(t), 7: newest.args(t), 8: postQuantum.args(t)},
	})
	java := javai2p.Start(t, w.net, javai2p.Config{})[0]
	for name, newClient := range map[string]func(*testing.T) *http.Client{
		"oldest i2pd":             oldest.next,
		"i2pd 2.56":               middle.next,
		"newest i2pd":             newest.next,
		"newest i2pd with ML-KEM": postQuantum.next,
		"Java I2P":                func(t *testing.T) *http.Client { return java.OpenVisitor(t, javai2p.VisitorOptions{}).HTTPClient() },
	} {
		t.Run(name, func(t *testing.T) {
			// A router that ignored some cloves would need retransmissions. So does a young network at times.
			if err := w.fetchFirstPage(t, newClient(t), losesRetransmissions()); err != nil {
				t.Logf("first attempt without retransmissions: %v", err)
				if err := w.fetchFirstPage(t, newClient(t), losesRetransmissions()); err != nil {
					t.Errorf("without retransmissions: %v", err)
				}
			}
			if err := w.fetchFirstPage(t, newClient(t), losesFirstFullBatch()); err != nil {
				t.Errorf("one batch is lost: %v", err)
			}
			if err := w.fetchFirstPage(t, newClient(t), losesAllBatches); err != nil {
				t.Errorf("all batches are lost: %v", err)
			}
		})
	}
}

// fetchFirstPage starts a site for one visitor, so that all of its messages belong to that page.
func (w *testNetwork) fetchFirstPage(t *testing.T, client *http.Client, loses func(size int) bool) error {
	router := &slowRouter{delayed: make(chan func(), 1000), loses: loses}
	go router.run(t.Context())
	host := w.newHost(t.Context(), testkit.Must(ratchet.New(ratchet.Config{})), true, func(r endpoint.Router) endpoint.Router {
		router.Router = r
		return router
	})
	go service(handler).Serve(t.Context(), host)
	site := host.Destination()
	testkit.Check(t, w.net.AwaitLeaseSet(t.Context(), site.Hash()))

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	v, began := visitor{client: client, site: site.Base32()}, time.Now()
	_, err := v.download(ctx, firstPageSize, nil)
	// A proxy of a young i2pd may have no tunnels yet. It then fails immediately, and sends nothing to the site.
	for err != nil && !router.hasSent() && retry.Sleep(ctx, time.Second) {
		t.Logf("the visitor has not reached the site: %v", err)
		_, err = v.download(ctx, firstPageSize, nil)
	}
	sizes := router.stop()
	t.Logf("the site sent messages of %v bytes in %v", sizes, time.Since(began).Round(time.Second/10))
	if err == nil && slices.Max(sizes) < fullBatch {
		return errors.New("the site sent no full batch")
	}
	return err
}
