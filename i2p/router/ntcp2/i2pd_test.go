package ntcp2

import (
	"bytes"
	"encoding/json"
	"flag"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/javai2p"
)

func TestMain(m *testing.M) { os.Exit(i2pd.Main(m)) }

var record = flag.Bool("record", false, "write testdata/i2pd.json, from a handshake with i2pd")

// TestI2PD checks that a stock i2pd accepts sessions and dials its own, and replies on both.
func TestI2PD(t *testing.T) {
	network := i2pd.Start(t, i2pd.Config{Routers: 6})
	stock := readInfo(t, network.Router(0))
	if *record {
		recordHandshake(t, stock)
	}
	checkStockReplies(t, stock, func(asker, answer *node) chan i2np.Message {
		store := i2np.DatabaseStore{
			Key: asker.info.Hash(), Type: i2p.StoreRouterInfo, Data: i2np.StoredRouterInfo(asker.info),
			Token: i2np.RandomID(), Gateway: answer.info.Hash(),
		}
		asker.Send(stock, i2np.New(i2np.TypeDatabaseStore, store.Body()))
		return answer.got // receives only the DeliveryStatus
	})

	// i2pd allows one handshake at a time per address, but several Onelease routers may share an
	// address.
	var all sync.WaitGroup
	for range 5 {
		n := start(t, hidden)
		all.Go(func() {
			if err := n.Connect(t.Context(), stock); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
}

// TestJavaI2P is like TestI2PD for Java I2P.
func TestJavaI2P(t *testing.T) {
	i2pd.Require(t)
	java := javai2p.Start(t, i2pd.Start(t, i2pd.Config{Version: i2pd.Newest, Routers: 6}), javai2p.Config{})[0]
	b, err := java.RouterInfo()
	if err != nil {
		t.Fatal(err)
	}
	stock, err := i2p.ParseRouterInfo(b)
	if err != nil {
		t.Fatal(err)
	}
	checkStockReplies(t, stock, func(asker, answer *node) chan i2np.Message {
		lookup := i2np.DatabaseLookup{Key: stock.Hash(), Kind: i2np.LookupRouterInfo, Gateway: answer.info.Hash()}
		asker.Send(stock, i2np.New(i2np.TypeDatabaseLookup, lookup.Body()))
		return answer.hellos
	})
}

// checkStockReplies checks that a stock router replies on a session that a node dialed, and on one
// that the router dials itself. sendRequest makes its first node send a request whose reply goes to
// its second node, and returns the channel on which that reply arrives.
func checkStockReplies(t *testing.T, stock *i2p.RouterInfo, sendRequest func(requester, replyTo *node) chan i2np.Message) {
	at := netip.AddrPortFrom(i2pd.NewAddr(t), 0) // an address that looks public
	asker, open := start(t, hidden), start(t, func(c *Config) { c.Listen = []netip.AddrPort{at} })
	open.connectTo(stock)
	expect := func(answer *node) {
		t.Helper()
		for range 10 { // the first reply may be sent on a session that has just closed
			select {
			case <-sendRequest(asker, answer):
				return
			case <-time.After(3 * time.Second):
			}
		}
		t.Fatalf("no reply from the stock router; stats: %+v", answer.Stats())
	}
	expect(asker)
	expect(open)
	open.mu.Lock()
	for _, s := range open.peers[stock.Hash()].sessions {
		s.conn.Close()
	}
	open.mu.Unlock()
	next(t, open.closed)
	expect(open)
	if peers := open.Peers(); len(peers) != 1 || !peers[0].Incoming {
		t.Errorf("Peers = %+v, want one incoming session from the stock router", peers)
	}
}

func readInfo(t testing.TB, r *i2pd.Router) *i2p.RouterInfo {
	t.Helper()
	b, err := r.RouterInfo()
	if err != nil {
		t.Fatal(err)
	}
	ri, err := i2p.ParseRouterInfo(b)
	if err != nil {
		t.Fatal(err)
	}
	return ri
}

// A recording is a handshake with a real i2pd, and the first frame that it sent.
type recording struct {
	Responder, Initiator hexBytes // RouterInfos
	Handshake            transcript
	Frame                hexBytes
}

type teeConn struct {
	net.Conn
	received *bytes.Buffer
}

func (c teeConn) Read(b []byte) (int, error) { return io.TeeReader(c.Conn, c.received).Read(b) }

func recordHandshake(t *testing.T, with *i2p.RouterInfo) {
	conn, err := net.Dial("tcp", targets(with)[0].host.String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	n := start(t, hidden)
	var received bytes.Buffer
	s := &stock{node: n, infoSent: n.info, conn: conn, request: options{network: testNetwork, version: protocolVersion, clock: time.Now().Truncate(time.Second)}}
	if _, err := s.initiate(with); err != nil {
		t.Fatal(err)
	}
	s.conn = teeConn{conn, &received}
	if _, err := s.read(); err != nil {
		t.Fatal(err)
	}
	b, err := json.MarshalIndent(recording{with.Bytes(), n.info.Bytes(), s.transcript, received.Bytes()}, "", "\t")
	if err == nil {
		err = os.WriteFile("testdata/i2pd.json", append(b, '\n'), 0o644)
	}
	if err != nil {
		t.Fatal(err)
	}
}
