package assembly

import (
	"testing"

	"github.com/onelease/onelease/backend/ownership"
)

func TestWhichOwnerContinuesDownloads(t *testing.T) {
	for _, test := range []struct {
		name                            string
		isAlone, isExclusive, isLeaving bool
		want                            bool
	}{
		{name: "an owner in a cluster", want: true},
		{name: "a single machine", isAlone: true},
		{name: "one machine at a time", isExclusive: true},
		{name: "an owner that is leaving", isLeaving: true},
	} {
		c := &candidate{
			client:  ownership.New(ownership.Config{Exclusive: test.isExclusive}),
			sharing: new(sharingState),
			leaving: make(chan struct{}),
		}
		c.sharing.hasShared.Store(!test.isAlone)
		if test.isLeaving {
			close(c.leaving)
		}

		if got := c.continuesDownloads(); got != test.want {
			t.Errorf("%s continues downloads: %v, want %v", test.name, got, test.want)
		}
	}
}
