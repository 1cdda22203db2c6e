package link

import (
	"reflect"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/tunnel"
)

func TestParseOrders(t *testing.T) {
	got, err := parseOrders([]byte(`[{"ID":7,"Within":1000000000,"Gateways":["AQAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="]},{"ID":8}]`))
	if want := []tunnel.Order{{ID: 7, Within: time.Second, Gateways: []i2p.Hash{{1}}}, {ID: 8}}; err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("parseOrders = %v, %v; want %v", got, err, want)
	}
	for _, body := range []string{`{`, `[{}]`, `[{"ID":1,"Gateways":["AQ=="]}]`} {
		if _, err := parseOrders([]byte(body)); err == nil {
			t.Errorf("parseOrders(%s) succeeded, want an error", body)
		}
	}
}

// FuzzSupply checks that the parsers of orders and of supplied tunnels keep to their limits.
func FuzzSupply(f *testing.F) {
	f.Add([]byte(`[{"ID":7,"Within":1,"Gateways":[]}]`))
	f.Add(i2p.Lease{Tunnel: 1, End: time.Unix(1, 0)}.AppendLease2([]byte{1, 0, 0, 0, 0, 0, 0, 0, 7}))
	f.Fuzz(func(t *testing.T, body []byte) {
		if orders, _ := parseOrders(body); len(orders) > maxOrders {
			t.Errorf("%d orders, want at most %d", len(orders), maxOrders)
		}
		var s Session
		s.handleSupplied(body)
		if tunnels := s.Supplied(); len(tunnels) > maxSupplied {
			t.Errorf("%d tunnels, want at most %d", len(tunnels), maxSupplied)
		}
	})
}
