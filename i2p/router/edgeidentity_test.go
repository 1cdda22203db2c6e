package router

import (
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit"
)

func TestOnlyOneProcessKnowsAnIdentity(t *testing.T) {
	keys := testkit.Must(i2p.GenerateRouterKeys())
	date := time.Unix(1_800_000_000, 0)
	first := testkit.Must(i2p.SignRouterInfo(i2p.RouterInfo{Published: date}, keys))
	later := testkit.Must(i2p.SignRouterInfo(i2p.RouterInfo{Published: date.Add(time.Hour)}, keys))
	other := testkit.Must(i2p.SignRouterInfo(i2p.RouterInfo{Published: date}, testkit.Must(i2p.GenerateRouterKeys())))

	for _, test := range []struct {
		name                  string
		info                  *i2p.RouterInfo
		oldSocket, thisSocket uint64
		want                  bool
	}{
		{"unchanged", first, 7, 7, true},
		{"signed again", later, 7, 7, true},
		{"restarted", later, 7, 8, false},
		{"restarted, and cannot write its RouterInfo", first, 7, 8, false},
		{"unchanged, sockets unknown", first, 0, 0, true},
		{"signed again, sockets unknown", later, 0, 0, false},
		{"another router", other, 7, 7, false},
	} {
		id := &edgeIdentity{edge: first.Hash(), edgeDate: first.Published, edgeListener: test.oldSocket}
		if got := id.isKnownTo(test.info, test.thisSocket); got != test.want {
			t.Errorf("%s: isKnownTo = %v, want %v", test.name, got, test.want)
		}
	}
}
